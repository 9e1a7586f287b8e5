//! Queries for service account tokens: the signing key, and whether a token's bound objects still exist.

use microcluster::db::rusqlite::Row;
use microcluster::db::{Statement, Watch};

use super::{Freshness, NAMESPACES, Store};
use crate::wire::api_error::Result;

/// The kind of service accounts.
pub(crate) const ACCOUNTS: &str = "serviceaccounts";
/// The type of a Secret that holds a token, and its annotation that names the account.
pub(crate) const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
pub(crate) const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

/// The objects behind a token, as they are now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AccountState {
    /// The key of the cluster for tokens; empty before the first token.
    pub key: Vec<u8>,
    /// The uid of the service account; `None` if there is none.
    pub account: Option<String>,
    /// The uid of the secret that the token is bound to.
    pub secret: Option<String>,
}

impl Store {
    /// Reads the objects behind a token. `secret` is empty if the token is bound to none.
    pub async fn account_state(
        &self,
        freshness: Freshness,
        namespace: &str,
        account: &str,
        secret: &str,
    ) -> Result<AccountState> {
        let consistency = self.reach(freshness).await?;
        let uid = "SELECT uid FROM apiserver_objects WHERE deleting = 0 AND namespace = ?1 AND resource";
        let sql = format!(
            "SELECT ifnull((SELECT key FROM apiserver_keys ORDER BY id LIMIT 1), x''), \
             ({uid} = '{ACCOUNTS}' AND name = ?2), ({uid} = 'secrets' AND name = ?3)"
        );
        let read = |row: &Row<'_>| Ok(AccountState { key: row.get(0)?, account: row.get(1)?, secret: row.get(2)? });
        let row = self.database.query_row(consistency, &sql, [namespace, account, secret], read).await?;
        Ok(row.unwrap_or_default())
    }

    /// Stores the key for tokens, unless the cluster has one.
    pub async fn add_key(&self, key: [u8; 32]) -> Result<()> {
        let sql = "INSERT INTO apiserver_keys (key) SELECT ?1 WHERE NOT EXISTS (SELECT 1 FROM apiserver_keys)";
        self.database.execute(sql, (key.to_vec(),)).await?;
        Ok(())
    }

    /// Replaces the signing key. Client certificates stay valid, because the server knows them by their fingerprints.
    pub async fn replace_key(&self, key: [u8; 32]) -> microcluster::Result<()> {
        let insert = Statement::new("INSERT INTO apiserver_keys (key) VALUES (?1)").bind(key.to_vec());
        self.database.batch(vec![Statement::new("DELETE FROM apiserver_keys"), insert]).await?;
        Ok(())
    }

    /// The namespaces and names of the Secrets for tokens. With a version, only those that have changed after it, or
    /// in whose namespace an account has.
    pub async fn token_secrets(&self, after: Option<i64>) -> Result<Vec<(String, String)>> {
        let all = "SELECT namespace, name FROM apiserver_objects WHERE resource = 'secrets' AND instr(body, ?1) > 0";
        let changed = "FROM apiserver_changes NOT INDEXED WHERE version > ?2 AND resource";
        let sql = match after {
            None => format!("{all} AND ?2 IS NULL"),
            Some(_) => format!(
                "{all} AND (namespace, name) IN (SELECT namespace, name {changed} = 'secrets') \
                 UNION {all} AND namespace IN (SELECT namespace {changed} = '{ACCOUNTS}')"
            ),
        };
        let consistency = self.reach(Freshness::Own).await?;
        Ok(self.database.query(consistency, &sql, (TOKEN_TYPE, after), |row| row.try_into()).await?)
    }

    /// Wakes up with every change of an object.
    pub fn watch_objects(&self) -> Watch {
        self.database.watch_rows(["apiserver_objects"])
    }

    /// Of these namespaces, or of all, those in which an object is missing or does not have this text.
    pub async fn namespaces_without(
        &self,
        among: Option<&[String]>,
        (resource, name): (&str, &str),
        text: &str,
    ) -> Result<Vec<String>> {
        let selected = if among.is_some() { "n.name IN (SELECT value FROM json_each(?4))" } else { "?4 = 'null'" };
        let sql = format!(
            "SELECT n.name FROM apiserver_objects AS n LEFT JOIN apiserver_objects AS o \
             ON o.resource = ?1 AND o.namespace = n.name AND o.name = ?2 \
             WHERE n.resource = '{NAMESPACES}' AND n.namespace = '' AND {selected} AND n.deleting = 0 \
             AND (o.body IS NULL OR instr(o.body, ?3) = 0)"
        );
        let (consistency, among) = (self.reach(Freshness::Own).await?, serde_json::json!(among).to_string());
        Ok(self.database.query(consistency, &sql, [resource, name, text, &among], |row| row.get(0)).await?)
    }
}
