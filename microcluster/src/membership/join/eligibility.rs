//! Decides whether the leader admits a joiner: its name, address and certificate must be unused, and its
//! versions must fit. `tokens` checks its token, and `declaration_check` its SQL functions.

mod declaration_check;

use microcluster_client::{Address, Fingerprint, JoinRequest, MemberLocal, Name, Secret, Timestamp};

use super::JoinerVersions;
use crate::db::{Declarations, Level, ModuleVersions, NodeId, SchemaObject};
use crate::membership::tables::members::{MemberRow, RowRole, highest};
use crate::membership::tables::tokens::{self, InvalidToken, TokenRow};
use crate::membership::tables::versions::Versions;

pub(crate) use declaration_check::needs_schema;

/// A daemon that presents a join token.
#[derive(Clone, Debug)]
pub(crate) struct Joiner {
    pub identity: MemberLocal,
    /// The fingerprint of the certificate in `identity`.
    pub fingerprint: Fingerprint,
    pub versions: Versions,
    /// As [`JoinerVersions::serves_since`].
    pub serves_since: Option<Level>,
    /// `None` if its version does not send them.
    pub declarations: Option<Declarations>,
    /// The secret in the token.
    pub secret: Secret,
}

impl Joiner {
    pub fn new(request: JoinRequest, fingerprint: Fingerprint, sqlite: u64, further: JoinerVersions) -> Self {
        let JoinerVersions { modules, serves_since, declared } = further;
        let (schema_internal, schema_external) = (request.schema_internal_version, request.schema_external_version);
        let JoinRequest { name, address, certificate, extensions, secret, .. } = request;
        let identity = MemberLocal::new(name, address, certificate);
        let versions = Versions { schema_internal, schema_external, extensions, sqlite, modules };
        Joiner { identity, fingerprint, versions, serves_since, declarations: declared.received(), secret }
    }
}

/// What the leader knows when it decides about a joiner.
pub(crate) struct Situation<'a> {
    pub tokens: &'a [TokenRow],
    pub members: &'a [MemberRow],
    /// The stored schema, if the decision [needs it](needs_schema).
    pub schema: &'a [SchemaObject],
    pub leader: &'a Versions,
    /// The versions that the replicated database has.
    pub cluster: Level,
    pub now: Timestamp,
}

/// The decision to admit a joiner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Admission {
    /// The token that the joiner has.
    pub token_id: i64,
    /// The row from an earlier attempt with this token.
    pub earlier: Option<Earlier>,
}

/// The row from an earlier attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// The same daemon tries again. It gets the same response, because the first one may have been lost.
    Same(NodeId),
    /// Another daemon uses the token, or the same one with a new certificate or address.
    Other(NodeId),
}

/// Why the leader does not admit a joiner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Token(#[from] InvalidToken),
    #[error(
        "a remote with name \"{name}\" already exists; it is a member: remove it first with `microctl cluster remove \
         {name} --keep-rows`, or join under another name"
    )]
    NameTaken { name: Name },
    #[error("the address {address} belongs to the member {member}; use another one, or remove that member first")]
    AddressTaken { address: Address, member: Name },
    #[error(
        "the certificate belongs to the member {member}; this daemon is, or was, that member: remove it from the \
         cluster first"
    )]
    CertificateTaken { member: Name },
    #[error(
        "the cluster is being upgraded, and this version cannot serve with the older schema; join once all \
         members are upgraded, or join now with the previous version"
    )]
    Upgrading,
    #[error("{what} of the joining daemon is {joiner}, the cluster has {cluster}; install the same version on both")]
    VersionDiffers { what: &'static str, joiner: String, cluster: String },
    #[error(
        "the joining daemon does not declare the SQL function or collation {declaration}, which the {object} needs, so \
         its join would stop writes on all members. Nothing was changed: install the release of the other members, \
         and use the token again"
    )]
    Undeclared { declaration: String, object: String },
}

/// Decides whether a joiner is admitted.
pub(crate) fn admit(situation: &Situation<'_>, joiner: &Joiner) -> Result<Admission, Rejection> {
    let Situation { members, now, .. } = *situation;
    let MemberLocal { name, address, .. } = &joiner.identity;
    let token = tokens::check(situation.tokens, &joiner.secret, name, now)?;
    let is_earlier_try = |row: &&MemberRow| row.role == RowRole::Pending && row.token_id == Some(token.id);
    for row in members.iter().filter(|row| !is_earlier_try(row)) {
        let member = &row.identity;
        if member.name == *name {
            return Err(Rejection::NameTaken { name: name.clone() });
        }
        if member.address == *address {
            return Err(Rejection::AddressTaken { address: *address, member: member.name.clone() });
        }
        if row.has_certificate(joiner.fingerprint) {
            return Err(Rejection::CertificateTaken { member: member.name.clone() });
        }
    }
    check_versions(situation, joiner)?;
    declaration_check::check(situation, joiner)?;
    let earlier = members.iter().find(is_earlier_try).map(|row| {
        let is_same = row.identity.address == *address && row.has_certificate(joiner.fingerprint);
        if is_same { Earlier::Same(row.id) } else { Earlier::Other(row.id) }
    });
    Ok(Admission { token_id: token.id, earlier })
}

/// Rejects a joiner that is older than the cluster, newer than all members, or cannot serve before the upgrade ends:
/// its hook `post_join` needs the database.
fn check_versions(situation: &Situation<'_>, joiner: &Joiner) -> Result<(), Rejection> {
    let Situation { members, leader, cluster, .. } = situation;
    let (level, newest) = (joiner.versions.level(), highest(members).highest(&leader.level()).highest(cluster));
    let is_outside = |part: fn(&Level) -> u64| !(part(cluster)..=part(&newest)).contains(&part(&level));
    let differs = |what, joiner, cluster| Err(Rejection::VersionDiffers { what, joiner, cluster });
    let number_differs = |what, part: fn(&Level) -> u64| match is_outside(part) {
        true => differs(what, part(&level).to_string(), part(cluster).to_string()),
        false => Ok(()),
    };
    number_differs("the internal schema version", |level| level.internal)?;
    number_differs("the schema version", |level| level.external)?;
    let extensions = &joiner.versions.extensions;
    if is_outside(|level| level.extensions)
        || extensions.iter().zip(&leader.extensions).any(|(one, other)| one != other)
    {
        let list = |names: &[String]| format!("[{}]", names.join(", "));
        return differs("the list of API extensions", list(extensions), list(&leader.extensions));
    }
    number_differs("the number of the SQLite version", |level| level.sqlite)?;
    if !level.modules.lacks(&cluster.modules).is_empty() || has_unknown_updates(&level.modules, &newest.modules) {
        let list = |modules: &ModuleVersions| format!("[{}]", modules.to_string().trim_start_matches(", "));
        return differs("the list of modules", list(&level.modules), list(&cluster.modules));
    }
    if cluster.is_behind(joiner.serves_since.as_ref().unwrap_or(&level)) {
        return Err(Rejection::Upgrading);
    }
    Ok(())
}

/// Whether the joiner has module migrations that no member has. This includes modules that all members have dropped.
fn has_unknown_updates(joiner: &ModuleVersions, newest: &ModuleVersions) -> bool {
    joiner.versions().any(|(module, version)| version > newest.version(module))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::certificates::tls::{Generate, KeyPair};
    use crate::membership::join::token_encoding::new_secret;
    use crate::membership::tables::members::tests::{row, versions};

    struct Fixture {
        tokens: Vec<TokenRow>,
        members: Vec<MemberRow>,
        leader: Versions,
        cluster: Level,
        joiner: Joiner,
    }

    fn token(id: i64, name: &str) -> TokenRow {
        TokenRow { id, name: name.parse().unwrap(), secret: new_secret(), expires_at: Timestamp::ZERO }
    }

    /// The member `c1`, and `c2` with a token.
    fn fixture() -> Fixture {
        let tokens = vec![token(1, "c2"), token(2, "c3")];
        let leader = Versions { extensions: vec!["a".into()], ..versions() };
        let member = |id| {
            let mut row = MemberRow { versions: leader.clone(), ..row(id, RowRole::Voter) };
            let name = row.identity.name.as_str();
            row.identity.certificate = KeyPair::generate(&Generate { name, addresses: &[] }).unwrap().certificate.pem;
            row
        };
        let identity = member(2).identity;
        Fixture {
            cluster: leader.level(),
            members: vec![member(1)],
            joiner: Joiner {
                fingerprint: Fingerprint::of_pem(&identity.certificate).unwrap(),
                identity,
                versions: leader.clone(),
                serves_since: None,
                declarations: None,
                secret: tokens[0].secret.clone(),
            },
            tokens,
            leader,
        }
    }

    impl Fixture {
        fn admit(&self) -> Result<Admission, Rejection> {
            let Fixture { tokens, members, leader, cluster, joiner } = self;
            let db = rusqlite::Connection::open_in_memory().unwrap();
            db.execute_batch("CREATE TABLE t (a); CREATE INDEX by_size ON t (abs(a))").unwrap();
            let (schema, cluster) = (&SchemaObject::all(&db).unwrap(), cluster.clone());
            admit(&Situation { tokens, members, schema, leader, cluster, now: Timestamp::now() }, joiner)
        }
    }

    #[test]
    fn a_joiner_with_a_token_is_admitted() {
        assert_eq!(fixture().admit(), Ok(Admission { token_id: 1, earlier: None }));
    }

    #[test]
    fn a_retry_gets_the_row_of_the_first_try_or_replaces_it() {
        let mut f = fixture();
        f.members.push(MemberRow { id: 7, token_id: Some(1), ..row(2, RowRole::Pending) });
        assert_eq!(f.admit(), Ok(Admission { token_id: 1, earlier: Some(Earlier::Other(7)) }), "another certificate");
        f.members[1].identity = f.joiner.identity.clone();
        assert_eq!(f.admit(), Ok(Admission { token_id: 1, earlier: Some(Earlier::Same(7)) }));
        f.members[1].identity.address = "127.0.0.1:9009".parse().unwrap();
        assert_eq!(f.admit(), Ok(Admission { token_id: 1, earlier: Some(Earlier::Other(7)) }), "another address");
        f.members[1].role = RowRole::Voter;
        assert_matches!(f.admit(), Err(Rejection::NameTaken { .. }));
    }

    #[test]
    fn rejections_name_the_reason() {
        let rejected = |change: &dyn Fn(&mut Fixture)| {
            let mut f = fixture();
            change(&mut f);
            f.admit().unwrap_err()
        };
        assert!(matches!(
            rejected(&|f| f.joiner.secret = new_secret()),
            Rejection::Token(InvalidToken::Unknown { .. })
        ));
        assert_matches!(rejected(&|f| f.joiner.secret = "".into()), Rejection::Token(InvalidToken::Unknown { .. }));
        assert!(matches!(
            rejected(&|f| f.joiner.secret = f.tokens[1].secret.clone()),
            Rejection::Token(InvalidToken::ForOther { token_name, .. }) if token_name == "c3"
        ));
        assert!(matches!(
            rejected(&|f| f.tokens[0].expires_at = "2020-01-01T00:00:00Z".parse().unwrap()),
            Rejection::Token(InvalidToken::Expired { .. })
        ));
        assert!(matches!(
            rejected(&|f| f.members[0].identity.name = "c2".parse().unwrap()),
            Rejection::NameTaken { .. }
        ));
        assert!(matches!(
            rejected(&|f| f.joiner.identity.address = f.members[0].identity.address),
            Rejection::AddressTaken { member, .. } if member == "c1"
        ));
        assert!(matches!(
            rejected(&|f| f.joiner.fingerprint = Fingerprint::of_pem(&f.members[0].identity.certificate).unwrap()),
            Rejection::CertificateTaken { member } if member == "c1"
        ));
        assert_matches!(rejected(&|f| f.cluster.internal = 0), Rejection::Upgrading);
        assert!(matches!(
            rejected(&|f| f.joiner.versions.schema_internal = 2),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "2" && cluster == "1"
        ));
        assert!(matches!(
            rejected(&|f| f.joiner.versions.extensions.clear()),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "[]" && cluster == "[a]"
        ));
        let modules = |version| std::collections::BTreeMap::from([("inventory".to_owned(), version)]).into();
        assert!(matches!(
            rejected(&|f| f.joiner.versions.modules = modules(Some(2))),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "[module inventory 2]" && cluster == "[]"
        ));
        let mut f = fixture();
        f.joiner.versions.modules = modules(None);
        assert!(f.admit().is_ok(), "a daemon that has given up the module needs no version of it");
    }

    #[test]
    fn a_joiner_may_lack_a_needed_function_only_with_the_migrations_of_a_release_that_drops_it() {
        let declare = |names: &[&str]| {
            Some(Declarations { names: names.iter().map(|it| (*it).to_owned()).collect(), ..Declarations::default() })
        };
        let mut f = fixture();
        assert!(f.admit().is_ok());
        (f.members[0].declarations, f.joiner.declarations) = (declare(&["abs", "unused"]), declare(&["abs"]));
        assert!(f.admit().is_ok());
        f.joiner.declarations = declare(&["unused"]);
        let rejection = Err(Rejection::Undeclared { declaration: "abs".into(), object: "index by_size".into() });
        assert_eq!(f.admit(), rejection);
        f.members.push(MemberRow { declarations: declare(&[]), ..row(3, RowRole::Voter) });
        assert_eq!(f.admit(), rejection, "another member with the wrong release");
        (f.members[1].versions.schema_external, f.joiner.versions.schema_external) = (1, 1);
        f.joiner.serves_since = Some(f.cluster.clone());
        assert!(f.admit().is_ok(), "the pending migration may drop the index");
        f.members[1].declarations = declare(&["abs"]);
        assert_eq!(f.admit(), rejection, "the upgraded member has the function");
    }

    #[test]
    fn during_an_upgrade_a_joiner_is_admitted_if_it_serves_with_the_tables_of_the_cluster() {
        let mut f = fixture();
        f.members[0].versions.schema_external = 1;
        assert!(f.admit().is_ok(), "the old version");
        f.joiner.versions.schema_external = 1;
        assert_eq!(f.admit(), Err(Rejection::Upgrading));
        f.joiner.serves_since = Some(f.joiner.versions.level());
        assert_eq!(f.admit(), Err(Rejection::Upgrading));
        f.joiner.serves_since = Some(f.cluster.clone());
        assert!(f.admit().is_ok(), "the new version");
        f.joiner.versions.schema_external = 2;
        assert_matches!(f.admit(), Err(Rejection::VersionDiffers { .. }), "a join begins no upgrade");
    }
}
