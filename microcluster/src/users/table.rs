//! The tables of users and credentials.

use std::fmt::Display;
use std::time::Duration;

use microcluster_client::{CredentialKind, CredentialRecord, Fingerprint, Name, SignedIn, Timestamp};
use rusqlite::{Connection, Row};

use super::credential_expiry::until;
use super::limits::{self, GROUPS_MAX, OWN_CREDENTIALS_MAX, check_count};
use crate::db::{self, Statement, Transaction};
use crate::error::Error;
use crate::membership::tables::columns::{bad_text, new_column, new_parsed, parsed};

pub(super) const TABLES: [&str; 3] = ["core_cluster_users", "core_cluster_credentials", "core_cluster_sql_grants"];

/// One row of the table of credentials. Times are stored in whole seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CredentialRow {
    pub kind: CredentialKind,
    /// The SHA-256 of the certificate or of the secret.
    pub fingerprint: Fingerprint,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// For an invitation: when the credential that it turns into expires.
    pub access_until: Option<Timestamp>,
    /// For a session: the token that it was made from. Both are revoked together.
    pub made_from: Option<Fingerprint>,
    pub renewal: Option<Renewal>,
}

/// An admin's permission to renew a certificate. Each successor inherits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Renewal {
    /// The admin's invitation.
    pub origin: Fingerprint,
    pub lifetime: Duration,
}

/// A credential for a user, who may be new.
#[derive(Clone, Debug)]
pub(super) struct CredentialGrant {
    pub user: Name,
    /// The groups of a new user. For an existing user, this must be empty or equal to the current groups.
    pub groups: Vec<Name>,
    pub credential: CredentialRow,
}

impl CredentialRow {
    pub fn new(kind: CredentialKind, fingerprint: Fingerprint, created_at: Timestamp, expires_at: Timestamp) -> Self {
        CredentialRow { kind, fingerprint, created_at, expires_at, access_until: None, made_from: None, renewal: None }
    }

    /// From when the holder may renew this certificate. The rest of its lifetime is the reserve for an outage.
    pub fn renewal_due_at(&self) -> Option<Timestamp> {
        let renewal = self.renewal.filter(|_| self.kind == CredentialKind::Certificate)?;
        self.created_at.checked_add(renewal.lifetime / 3)
    }

    pub fn public(&self) -> CredentialRecord {
        CredentialRecord::new(self.fingerprint, self.kind, self.created_at, self.expires_at)
    }
}

/// The users with their groups, by name, and the credentials with the names of their users, oldest first.
pub(super) type Rows = (Vec<(Name, Vec<Name>)>, Vec<(Name, CredentialRow)>);

pub(super) fn all(db: &Connection) -> rusqlite::Result<Rows> {
    let mut users = db.prepare_cached("SELECT name, member_of FROM core_cluster_users ORDER BY name")?;
    let users = users.query_map((), |row| Ok((parsed(row, 0)?, groups(row, 1)?)))?.collect::<rusqlite::Result<_>>()?;
    let mut credentials = db.prepare_cached("SELECT * FROM core_cluster_credentials ORDER BY created_at, rowid")?;
    let credentials = credentials.query_map((), credential)?;
    Ok((users, credentials.collect::<rusqlite::Result<_>>()?))
}

/// Like [`all`], for one user.
pub(super) fn of_user(db: &Connection, name: &Name) -> rusqlite::Result<Rows> {
    let mut user = db.prepare_cached("SELECT name, member_of FROM core_cluster_users WHERE name = ?1")?;
    let user = user.query_map([name.as_str()], |row| Ok((parsed(row, 0)?, groups(row, 1)?)))?;
    let mut credentials = db.prepare_cached("SELECT * FROM core_cluster_credentials WHERE user = ?1")?;
    let credentials = credentials.query_map([name.as_str()], credential)?;
    Ok((user.collect::<rusqlite::Result<_>>()?, credentials.collect::<rusqlite::Result<_>>()?))
}

/// Inserts a credential, and its user if there is none of that name. Returns the user that it has evicted for that.
pub(super) fn grant(tx: &Transaction<'_>, grant: &CredentialGrant, now: Timestamp) -> Result<Option<Name>, Error> {
    let mut evicted = None;
    delete_expired(tx, &grant.user, now)?;
    let wanted = normalised(&grant.groups)?;
    match groups_of(tx, &grant.user)? {
        Some(present) if wanted.is_empty() || wanted == present => {}
        Some(present) => {
            let groups = if present.is_empty() { "no group".to_owned() } else { joined(&present) };
            return Err(Error::conflict(format!(
                "the user {} exists, and is in {groups}; `microctl users set-groups` changes its groups",
                grant.user
            )));
        }
        None => {
            evicted = limits::admit_user(tx, now)?;
            if let Some(evicted) = &evicted {
                remove(tx, evicted)?;
            }
            let values = (grant.user.as_str(), joined(&wanted));
            tx.execute("INSERT INTO core_cluster_users (name, member_of) VALUES (?1, ?2)", values)?;
        }
    }
    let valid = "SELECT count(*) FROM core_cluster_credentials WHERE user = ?1 AND expires_at > ?2";
    let valid = tx.query_row(valid, (grant.user.as_str(), now.unix_seconds()), |row| row.get(0))?;
    check_count(valid, OWN_CREDENTIALS_MAX, "credentials of this user")?;
    limits::admit_credential(tx, now)?;
    insert(tx, &grant.user, &grant.credential)?;
    Ok(evicted)
}

/// Inserts a session, if its token is still valid. Evicts the user's oldest sessions if there are too many.
pub(super) fn begin_session(tx: &Transaction<'_>, session: &CredentialGrant, now: Timestamp) -> Result<(), Error> {
    let token = session.credential.made_from.map(|token| token.to_string());
    let is_valid =
        "SELECT count(*) FROM core_cluster_credentials WHERE user = ?1 AND fingerprint = ?2 AND expires_at > ?3";
    let values = (session.user.as_str(), token, now.unix_seconds());
    let is_valid: i64 = tx.query_row(is_valid, values, |row| row.get(0))?;
    if is_valid == 0 {
        return Err(no_user(&session.user));
    }
    // Sessions may use only half of a user's credential limit, so that they cannot keep an admin from creating a token.
    tx.execute(
        "DELETE FROM core_cluster_credentials WHERE fingerprint IN (SELECT fingerprint FROM core_cluster_credentials \
         WHERE user = ?1 AND kind = 'session' ORDER BY created_at DESC, rowid DESC LIMIT -1 OFFSET ?2)",
        (session.user.as_str(), OWN_CREDENTIALS_MAX / 2 - 1),
    )?;
    grant(tx, session, now).map(drop)
}

pub(super) fn set_groups(tx: &Transaction<'_>, name: &Name, groups: &[Name]) -> Result<(), Error> {
    let values = (name.as_str(), joined(&normalised(groups)?));
    match tx.execute("UPDATE core_cluster_users SET member_of = ?2 WHERE name = ?1", values)? {
        0 => Err(no_user(name)),
        _ => Ok(()),
    }
}

pub(super) fn remove(tx: &Transaction<'_>, name: &Name) -> Result<(), Error> {
    tx.execute("DELETE FROM core_cluster_credentials WHERE user = ?1", [name.as_str()])?;
    match tx.execute("DELETE FROM core_cluster_users WHERE name = ?1", [name.as_str()])? {
        0 => Err(no_user(name)),
        _ => Ok(()),
    }
}

/// Deletes a credential, the sessions that were made from it, and what has replaced it or is about to.
pub(super) fn revoke(tx: &Transaction<'_>, name: &Name, named: Fingerprint) -> Result<(), Error> {
    let sql = "DELETE FROM core_cluster_credentials WHERE user = ?1 AND (?2 IN (fingerprint, made_from) OR origin IN ( \
               SELECT origin FROM core_cluster_credentials c WHERE user = ?1 AND (?2 IN (fingerprint, made_from) \
               OR EXISTS (SELECT 1 FROM core_cluster_replaced_credentials \
               WHERE origin = c.origin AND fingerprint = ?2))))";
    if tx.execute(sql, (name.as_str(), named.to_string()))? == 0 { Err(no_credential(name, &named)) } else { Ok(()) }
}

/// A valid credential, with the name of its user.
pub(super) fn find(
    tx: &Transaction<'_>,
    fingerprint: Fingerprint,
    now: Timestamp,
) -> Result<Option<(Name, CredentialRow)>, db::Error> {
    let sql = "SELECT * FROM core_cluster_credentials WHERE fingerprint = ?1 AND expires_at > ?2";
    tx.query_optional(sql, (fingerprint.to_string(), now.unix_seconds()), credential)
}

/// Whether there is such a credential, and it is valid.
pub(super) fn is_valid(
    db: &Connection,
    kind: CredentialKind,
    fingerprint: Fingerprint,
    now: Timestamp,
) -> rusqlite::Result<bool> {
    let sql = "SELECT count(*) FROM core_cluster_credentials WHERE fingerprint = ?1 AND kind = ?2 AND expires_at > ?3";
    let values = (fingerprint.to_string(), kind.as_str(), now.unix_seconds());
    Ok(db.prepare_cached(sql)?.query_row(values, |row| row.get::<_, i64>(0))? > 0)
}

/// A query that is true while the credential exists, and belongs to a user with this name and these groups.
pub(super) fn belongs_to(fingerprint: Fingerprint, user: &Name, groups: &[Name]) -> Statement {
    let sql = "SELECT count(*) FROM core_cluster_credentials JOIN core_cluster_users ON name = user \
               WHERE fingerprint = ?1 AND name || ' ' || member_of = ?2";
    Statement::new(sql).bind(fingerprint.to_string()).bind(format!("{user} {}", joined(groups)))
}

/// Whether the invitation exists, or this certificate was already accepted. [`accept`] makes the remaining checks.
pub(super) fn is_usable(db: &Connection, invitation: Fingerprint, certificate: Fingerprint) -> rusqlite::Result<bool> {
    let sql = "SELECT count(*) FROM core_cluster_credentials \
               WHERE fingerprint = ?1 AND kind = 'invitation' OR fingerprint = ?2 AND made_from = ?1";
    let count: i64 = db.query_row(sql, (invitation.to_string(), certificate.to_string()), |row| row.get(0))?;
    Ok(count > 0)
}

/// Replaces an invitation with a certificate. Repeating the call with the same certificate gives the same result.
pub(super) fn accept(
    tx: &Transaction<'_>,
    invitation: Fingerprint,
    certificate: Fingerprint,
    now: Timestamp,
) -> Result<SignedIn, Error> {
    let (user, expires_at) = match find(tx, certificate, now)? {
        Some((user, accepted)) if accepted.made_from == Some(invitation) => (user, accepted.expires_at),
        Some(_) => return Err(unusable_invitation()),
        None => {
            let found = find(tx, invitation, now)?.filter(|(_, row)| row.kind == CredentialKind::Invitation);
            let (user, CredentialRow { access_until, renewal, .. }) = found.ok_or_else(unusable_invitation)?;
            let renewed_until = renewal.and_then(|renewal| until(now, renewal.lifetime).ok());
            let expires_at = renewed_until.or(access_until).ok_or_else(unusable_invitation)?;
            let row = CredentialRow::new(CredentialKind::Certificate, certificate, now, expires_at);
            insert(tx, &user, &CredentialRow { made_from: Some(invitation), renewal, ..row })?;
            if let Some(renewal) = renewal {
                delete_predecessors(tx, &user, renewal.origin, certificate)?;
            }
            tx.execute("DELETE FROM core_cluster_credentials WHERE fingerprint = ?1", [invitation.to_string()])?;
            (user, expires_at)
        }
    };
    let groups = groups_of(tx, &user)?.ok_or_else(unusable_invitation)?;
    Ok(SignedIn::new(user, groups, expires_at))
}

/// Remembers the replaced certificate, or the admin's invitation, so that it can still be named in a revocation.
fn delete_predecessors(
    tx: &Transaction<'_>,
    user: &Name,
    origin: Fingerprint,
    certificate: Fingerprint,
) -> Result<(), db::Error> {
    let rows = "FROM core_cluster_credentials WHERE user = ?1 AND origin = ?2 AND fingerprint <> ?3 \
                AND (kind = 'certificate' OR fingerprint = origin)";
    let values = (user.as_str(), origin.to_string(), certificate.to_string());
    let remember = format!("REPLACE INTO core_cluster_replaced_credentials SELECT origin, fingerprint {rows}");
    tx.execute(&remember, values.clone())?;
    tx.execute(&format!("DELETE {rows}"), values).map(drop)
}

pub(super) fn insert(tx: &Transaction<'_>, user: &Name, row: &CredentialRow) -> Result<(), db::Error> {
    let sql = "INSERT INTO core_cluster_credentials \
               (user, kind, fingerprint, created_at, expires_at, access_until, made_from, origin, lifetime) \
               VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
    let values = rusqlite::params![
        user.as_str(),
        row.kind.as_str(),
        row.fingerprint.to_string(),
        row.created_at.unix_seconds(),
        row.expires_at.unix_seconds(),
        row.access_until.map(Timestamp::unix_seconds),
        row.made_from.map(|fingerprint| fingerprint.to_string()),
        row.renewal.as_ref().map(|renewal| renewal.origin.to_string()),
        row.renewal.as_ref().map(|renewal| renewal.lifetime.as_secs().cast_signed()),
    ];
    tx.execute(sql, values).map(drop)
}

/// Deletes a user's expired credentials beyond the limit, starting with those that expired first.
fn delete_expired(tx: &Transaction<'_>, user: &Name, now: Timestamp) -> Result<(), db::Error> {
    let sql = "DELETE FROM core_cluster_credentials WHERE fingerprint IN (SELECT fingerprint \
               FROM core_cluster_credentials WHERE user = ?1 AND expires_at <= ?2 \
               ORDER BY expires_at DESC, rowid DESC LIMIT -1 OFFSET ?3)";
    tx.execute(sql, (user.as_str(), now.unix_seconds(), OWN_CREDENTIALS_MAX)).map(drop)
}

fn groups_of(tx: &Transaction<'_>, user: &Name) -> Result<Option<Vec<Name>>, db::Error> {
    let sql = "SELECT member_of FROM core_cluster_users WHERE name = ?1";
    Ok(tx.query(sql, [user.as_str()], |row| groups(row, 0))?.pop())
}

fn normalised(groups: &[Name]) -> Result<Vec<Name>, Error> {
    let mut groups = groups.to_vec();
    groups.sort();
    groups.dedup();
    if groups.len() > GROUPS_MAX {
        return Err(Error::bad_request(format!(
            "a user can be in at most {GROUPS_MAX} groups, and {} were given; give fewer",
            groups.len()
        )));
    }
    Ok(groups)
}

/// The groups in their stored, comma-separated form. No name contains a comma.
fn joined(groups: &[Name]) -> String {
    groups.iter().map(Name::as_str).collect::<Vec<_>>().join(",")
}

fn groups(row: &Row<'_>, index: usize) -> rusqlite::Result<Vec<Name>> {
    let text: String = row.get(index)?;
    let names = text.split(',').filter(|name| !name.is_empty()).map(str::parse::<Name>);
    names.collect::<Result<_, _>>().map_err(|e| bad_text(index, e))
}

/// Parses all columns of a credential.
fn credential(row: &Row<'_>) -> rusqlite::Result<(Name, CredentialRow)> {
    let kind = match row.get::<_, String>(2)?.as_str() {
        "certificate" => CredentialKind::Certificate,
        "token" => CredentialKind::Token,
        "session" => CredentialKind::Session,
        // An invitation grants no access, so an unknown kind from a later version is treated as one.
        _ => CredentialKind::Invitation,
    };
    let time = |index: usize| {
        let convert = |at| Timestamp::from_unix_seconds(at).ok_or(rusqlite::Error::IntegralValueOutOfRange(index, at));
        row.get::<_, Option<i64>>(index)?.map(convert).transpose()
    };
    let made_from: Option<String> = row.get(6)?;
    let made_from = made_from.map(|text| text.parse::<Fingerprint>().map_err(|e| bad_text(6, e)));
    let origin = new_parsed(row, "origin", str::parse::<Fingerprint>)?;
    let lifetime = new_column::<i64>(row, "lifetime")?.map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
    let credential = CredentialRow {
        kind,
        fingerprint: parsed(row, 0)?,
        created_at: time(3)?.unwrap_or_default(),
        expires_at: time(4)?.unwrap_or_default(),
        access_until: time(5)?,
        made_from: made_from.transpose()?,
        renewal: origin.zip(lifetime).map(|(origin, lifetime)| Renewal { origin, lifetime }),
    };
    Ok((parsed(row, 1)?, credential))
}

fn no_user(name: &Name) -> Error {
    Error::not_found(format!("there is no user {name}; `microctl users list` shows the users"))
}

pub(super) fn no_credential(name: &Name, fingerprint: &dyn Display) -> Error {
    Error::not_found(format!("{name} has no credential {fingerprint}; `microctl users list` shows the credentials"))
}

/// All causes share one message, so that a client that guesses invitations learns nothing.
pub(super) fn unusable_invitation() -> Error {
    Error::forbidden(
        "the invitation cannot be used: it was accepted or revoked, or it has expired; ask an admin for a new one",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::{AsInternal, Consistency, Database};
    use crate::membership::tables::schema;

    const DAY: u64 = 24 * 3600;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn after(seconds: u64) -> Timestamp {
        Timestamp::now().checked_add(Duration::from_secs(seconds)).unwrap()
    }

    fn credential(kind: CredentialKind, text: &str) -> CredentialRow {
        let row = CredentialRow::new(kind, Fingerprint::of_der(text.as_bytes()), Timestamp::now(), after(DAY));
        CredentialRow { access_until: Some(after(9 * DAY)), ..row }
    }

    async fn granted(db: &Database, user: &str, groups: &[&str], credential: CredentialRow) -> Result<(), String> {
        let groups = groups.iter().map(|group| name(group)).collect();
        let wanted = CredentialGrant { user: name(user), groups, credential };
        db.internal()
            .try_local_transaction(move |tx| grant(tx, &wanted, Timestamp::now()).map(drop))
            .await
            .map_err(|e| e.to_string())
    }

    async fn rows(db: &Database) -> Rows {
        db.read(Consistency::Local, all).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_user_keeps_its_groups() {
        let (_cluster, db) = schema::database().await;
        let token = |text: &str| credential(CredentialKind::Token, text);
        granted(&db, "alice", &["viewers", "a", "a"], token("1")).await.unwrap();
        granted(&db, "alice", &[], token("2")).await.unwrap();
        granted(&db, "alice", &["a", "viewers"], token("3")).await.unwrap();
        let rejected = granted(&db, "alice", &["admins"], token("4")).await.unwrap_err();
        assert!(rejected.contains("a,viewers"), "{rejected}");
        let (users, credentials) = rows(&db).await;
        assert_eq!(users, [(name("alice"), vec![name("a"), name("viewers")])]);
        assert_eq!(credentials.len(), 3);
        for number in 4..=OWN_CREDENTIALS_MAX {
            granted(&db, "alice", &[], token(&format!("more {number}"))).await.unwrap();
        }
        let rejected = granted(&db, "alice", &[], token("5")).await.unwrap_err();
        assert!(rejected.contains("32 credentials"), "{rejected}");
        let many: Vec<String> = (0..=GROUPS_MAX).map(|number| format!("g{number}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let rejected = granted(&db, "bob", &many, token("6")).await.unwrap_err();
        assert!(rejected.contains("at most 32 groups, and 33 were given"), "{rejected}");
        granted(&db, "bob", &many[1..], token("6")).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_invitation_is_accepted_until_it_expires() {
        let (_cluster, db) = schema::database().await;
        let fingerprint = |text: &str| Fingerprint::of_der(text.as_bytes());
        for invitation in ["one", "late"] {
            granted(&db, "alice", &[], credential(CredentialKind::Invitation, invitation)).await.unwrap();
        }
        let accepted = async |invitation: &str, certificate: &str, now: Timestamp| {
            let (invitation, certificate) = (fingerprint(invitation), fingerprint(certificate));
            db.internal()
                .try_local_transaction(move |tx| accept(tx, invitation, certificate, now))
                .await
                .map_err(|e| e.to_string())
        };
        let now = Timestamp::now();
        let user = accepted("one", "certificate", now).await.unwrap();
        assert!(user.name == "alice" && user.expires_at > after(8 * DAY));
        assert_eq!(accepted("one", "certificate", now).await.unwrap(), user, "the client repeats the call");
        assert!(accepted("one", "other certificate", now).await.is_err());
        assert!(accepted("late", "certificate", now).await.is_err(), "the certificate is in use");
        assert!(accepted("late", "other certificate", after(2 * DAY)).await.is_err());
        let (_, credentials) = rows(&db).await;
        let kinds: Vec<_> = credentials.iter().map(|(_, credential)| credential.kind).collect();
        assert!(kinds.contains(&CredentialKind::Certificate), "{kinds:?}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn sessions_end_with_their_token_and_do_not_use_up_the_places() {
        let (_cluster, db) = schema::database().await;
        let token = credential(CredentialKind::Token, "token");
        granted(&db, "alice", &[], token.clone()).await.unwrap();
        let begin = async |number: i64| {
            let session = credential(CredentialKind::Session, &format!("session {number}"));
            let credential = CredentialRow { made_from: Some(token.fingerprint), ..session };
            let session = CredentialGrant { user: name("alice"), groups: Vec::new(), credential };
            db.internal().try_local_transaction(move |tx| begin_session(tx, &session, Timestamp::now())).await
        };
        for number in 0..OWN_CREDENTIALS_MAX {
            begin(number).await.unwrap();
        }
        assert_eq!(rows(&db).await.1.len() as i64, OWN_CREDENTIALS_MAX / 2 + 1);
        let (alice, fingerprint) = (name("alice"), token.fingerprint);
        db.internal().try_local_transaction(move |tx| revoke(tx, &alice, fingerprint)).await.unwrap();
        assert_eq!(rows(&db).await.1, []);
        assert!(begin(0).await.is_err(), "the token is not valid any more");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn expired_users_and_credentials_are_evicted_only_at_a_limit() {
        let (_cluster, db) = schema::database().await;
        // 9,999 users with two tokens each. Both tokens of u1 and u2 have expired, and one of u3.
        let fill = format!(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 9999)
                 INSERT INTO core_cluster_users SELECT 'u' || i, '' FROM n;
             INSERT INTO core_cluster_credentials (fingerprint, user, kind, created_at, expires_at)
                 SELECT printf('%064d', u.rowid * 2 + column1), name, 'token', 0,
                     iif(u.rowid * 2 + column1 <= 6, u.rowid * 2 + column1, {})
                 FROM core_cluster_users u, (VALUES (0), (1))",
            after(DAY).unix_seconds()
        );
        db.internal().try_local_transaction(move |tx| tx.execute_batch(&fill)).await.unwrap();
        let add =
            async |user: &str, token: &str| granted(&db, user, &[], credential(CredentialKind::Token, token)).await;
        let expired = async || {
            let sql =
                "SELECT group_concat(user, ' ' ORDER BY user) FROM core_cluster_credentials WHERE expires_at <= 6";
            db.query_row(Consistency::Local, sql, (), |row| row.get::<_, Option<String>>(0)).await.unwrap().flatten()
        };
        add("alice", "1").await.unwrap();
        add("alice", "2").await.unwrap();
        assert_eq!(expired().await.as_deref(), Some("u1 u1 u2 u2 u3"));
        add("alice", "3").await.unwrap();
        assert_eq!(expired().await.as_deref(), Some("u1 u2 u2 u3"), "the limit of credentials");
        add("bob", "4").await.unwrap();
        assert_eq!(expired().await.as_deref(), Some("u2 u2 u3"), "the limit of users");
        add("carol", "5").await.unwrap();
        assert!(add("dave", "6").await.unwrap_err().contains("10000 users"));
        assert_eq!(expired().await.as_deref(), Some("u3"));
    }
}
