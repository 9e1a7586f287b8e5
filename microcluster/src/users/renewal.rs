//! Certificates that their holders renew.
//!
//! The holder asks for an invitation with the old key, and accepts it with the new one, which proves that it has both.
//! All credentials that descend from one admin's invitation share an origin, and are revoked together.
//!
//! Each certificate lasts for the granted time. The holder stores its new key first, so neither a crash nor a lost
//! response locks it out. The database keeps about 150 bytes per renewal, so that any earlier fingerprint revokes the
//! current certificate.

use microcluster_client::{CredentialKind, Fingerprint, Name, Secret, Timestamp};
use rusqlite::Connection;

use super::table::{self, CredentialRow};
use super::token_hashing::hash;
use super::{Credential, Users, not_renewable};
use crate::db::{AsInternal, Consistency, Transaction};
use crate::error::Error;
use crate::membership::join::token_encoding;
use crate::membership::tables::columns::parsed;

impl Users {
    /// Returns the secret of an invitation for the successor of a certificate. The certificate stays valid until that
    /// is accepted, so the call can be repeated.
    pub async fn invite_successor(&self, credential: &Credential) -> Result<Secret, Error> {
        let (secret, now) = (token_encoding::new_secret(), self.local.now());
        let (certificate, invitation) = (credential.fingerprint, hash(&secret));
        self.system_db
            .internal()
            .try_local_transaction(move |tx| invite_successor(tx, certificate, invitation, now))
            .await?;
        Ok(secret)
    }

    /// Revokes the credential whose fingerprint, or that of a predecessor, starts with these hexadecimal digits.
    pub async fn revoke_by_prefix(&self, name: Name, prefix: String) -> Result<(), Error> {
        let whole = prefix.parse::<Fingerprint>().ok();
        if whole.is_none() {
            self.catch_up().await?;
        }
        let (user, start) = (name.clone(), prefix.clone());
        let found = self.system_db.read(Consistency::Local, move |db| starting_with(db, &user, &start)).await?;
        let (named, current) = match (found.as_slice(), whole) {
            ([one], _) | ([one, ..], Some(_)) => *one,
            ([], Some(fingerprint)) => (fingerprint, fingerprint),
            ([], None) => return Err(table::no_credential(&name, &prefix)),
            (_, None) => {
                return Err(Error::bad_request(format!(
                    "{name} has or had several credentials that start with {prefix}; use a longer prefix"
                )));
            }
        };
        self.revoke_credential(name, named, current).await
    }
}

fn invite_successor(
    tx: &Transaction<'_>,
    certificate: Fingerprint,
    invitation: Fingerprint,
    now: Timestamp,
) -> Result<(), Error> {
    let is_due = |row: &CredentialRow| row.renewal_due_at().is_some_and(|due_at| due_at <= now);
    let found = table::find(tx, certificate, now)?.filter(|(_, row)| is_due(row));
    let (user, row) = found.ok_or_else(not_renewable)?;
    // Each certificate has at most one, so these invitations need no place within the limits.
    let earlier = "DELETE FROM core_cluster_credentials WHERE user = ?1 AND kind = 'invitation' \
                   AND origin = (SELECT origin FROM core_cluster_credentials WHERE fingerprint = ?2)";
    tx.execute(earlier, (user.as_str(), certificate.to_string()))?;
    let successor = CredentialRow::new(CredentialKind::Invitation, invitation, now, row.expires_at);
    Ok(table::insert(tx, &user, &CredentialRow { renewal: row.renewal, ..successor })?)
}

/// Up to two fingerprints with this prefix, each with that of the credential which has its place now.
fn starting_with(db: &Connection, user: &Name, prefix: &str) -> rusqlite::Result<Vec<(Fingerprint, Fingerprint)>> {
    let mut select = db.prepare(
        "SELECT fingerprint, fingerprint FROM core_cluster_credentials WHERE user = ?1 AND fingerprint GLOB ?2 || '*' \
         UNION SELECT r.fingerprint, c.fingerprint FROM core_cluster_credentials c \
         JOIN core_cluster_replaced_credentials r USING (origin) \
         WHERE user = ?1 AND kind = 'certificate' AND r.fingerprint GLOB ?2 || '*' LIMIT 2",
    )?;
    let rows = select.query_map((user.as_str(), prefix), |row| Ok((parsed(row, 0)?, parsed(row, 1)?)))?;
    rows.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::table::{CredentialGrant, Renewal};
    use super::*;
    use crate::db::Database;
    use crate::membership::tables::schema;

    const LIFETIME: Duration = Duration::from_mins(1);

    fn of(text: &str) -> Fingerprint {
        Fingerprint::of_der(text.as_bytes())
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_unix_seconds(1_800_000_000 + second).unwrap()
    }

    fn worker() -> Name {
        "worker".parse().unwrap()
    }

    /// Issues an invitation at second 0, and accepts it at second 100.
    async fn enrol(db: &Database, invitation: &str, certificate: &str, is_renewable: bool) {
        let row = CredentialRow::new(CredentialKind::Invitation, of(invitation), at(0), at(1000));
        let renewal = is_renewable.then(|| Renewal { origin: of(invitation), lifetime: LIFETIME });
        let credential = CredentialRow { access_until: Some(at(160)), renewal, ..row };
        let grant = CredentialGrant { user: worker(), groups: Vec::new(), credential };
        db.internal().try_local_transaction(move |tx| table::grant(tx, &grant, at(0))).await.unwrap();
        assert_eq!(accept(db, invitation, certificate, 100).await, Some(at(160)));
    }

    async fn invite(db: &Database, certificate: &str, invitation: &str, second: i64) -> bool {
        let (certificate, invitation) = (of(certificate), of(invitation));
        db.internal()
            .try_local_transaction(move |tx| invite_successor(tx, certificate, invitation, at(second)))
            .await
            .is_ok()
    }

    async fn accept(db: &Database, invitation: &str, certificate: &str, second: i64) -> Option<Timestamp> {
        let (invitation, certificate) = (of(invitation), of(certificate));
        let accepted =
            db.internal().try_local_transaction(move |tx| table::accept(tx, invitation, certificate, at(second))).await;
        accepted.ok().map(|user| user.expires_at)
    }

    async fn stored(db: &Database) -> Vec<Fingerprint> {
        let (_, credentials) = db.read(Consistency::Local, table::all).await.unwrap();
        credentials.into_iter().map(|(_, row)| row.fingerprint).collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_renewal_needs_permission_keeps_the_lifetime_and_replaces_the_certificate() {
        let (_cluster, db) = schema::database().await;
        enrol(&db, "plain invitation", "plain", false).await;
        enrol(&db, "invitation", "first", true).await;
        assert!(!invite(&db, "plain", "next", 150).await, "the admin has not allowed it");
        assert!(!invite(&db, "first", "next", 119).await, "it is not due");
        assert!(!invite(&db, "first", "next", 160).await, "it has expired");
        assert!(invite(&db, "first", "lost", 120).await && invite(&db, "first", "next", 120).await);
        assert_eq!(stored(&db).await, ["plain", "first", "next"].map(of));
        assert!(!invite(&db, "next", "other", 150).await, "an invitation is no credential");
        assert_eq!(accept(&db, "next", "first", 130).await, None, "the key must be new");
        assert_eq!(accept(&db, "next", "plain", 130).await, None, "that is another credential");
        assert_eq!(accept(&db, "next", "second", 160).await, None, "it expires with the certificate");
        for second in [130, 140] {
            assert_eq!(accept(&db, "next", "second", second).await, Some(at(190)), "a repetition prolongs nothing");
        }
        assert_eq!(stored(&db).await, ["plain", "second"].map(of));
        assert_eq!(accept(&db, "next", "fork", 140).await, None);
        assert!(!invite(&db, "first", "fork", 140).await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn revoking_any_fingerprint_ends_all_successors_and_nothing_else() {
        let (_cluster, db) = schema::database().await;
        enrol(&db, "other invitation", "other", true).await;
        for revoked in ["invitation", "first", "second", "third", "pending"] {
            enrol(&db, "invitation", "first", true).await;
            for (old, new, second) in [("first", "second", 120), ("second", "third", 140)] {
                let invitation = format!("for {new}");
                assert!(invite(&db, old, &invitation, second).await);
                assert!(accept(&db, &invitation, new, second).await.is_some());
            }
            assert!(invite(&db, "third", "pending", 160).await);
            let find = |db: &Connection| starting_with(db, &worker(), &of("first").to_string()[..12]);
            assert_eq!(db.read(Consistency::Local, find).await.unwrap(), [(of("first"), of("third"))]);
            let revoke = async |user: Name| {
                db.internal().try_local_transaction(move |tx| table::revoke(tx, &user, of(revoked))).await
            };
            assert!(revoke("stranger".parse().unwrap()).await.is_err());
            revoke(worker()).await.unwrap();
            assert_eq!(stored(&db).await, [of("other")], "{revoked}");
            let sql = "SELECT count(*) FROM core_cluster_replaced_credentials";
            let remembered = db.query_row(Consistency::Local, sql, (), |row| row.get::<_, i64>(0)).await.unwrap();
            assert_eq!(remembered, Some(1), "only the other invitation");
        }
    }
}
