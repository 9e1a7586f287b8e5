//! The join protocol as a state machine without I/O: whether the leader admits a joiner, and what the
//! joiner does next.
//!
//! The order of the steps makes a crash at any point safe:
//!
//! - **reach**: the joiner listens at its address and presents its certificate there. The leader
//!   checks the token, then connects to that address.
//! - **present**: the joiner sends its token, and the leader inserts a `PENDING` row with a new id.
//!   After a crash the leader drops the row when its timeout expires. A retry with the same token
//!   finds the row.
//! - **record**: the joiner writes its join record. After a crash from here on, the next start
//!   continues the join.
//! - **open**: the joiner opens its database and its listener.
//! - **confirm**: the joiner asks to become a member. The leader adds it to Raft as a learner, has
//!   all members run `on_new_member`, lets it vote, then gives its row a role. A retry completes the
//!   remaining steps.
//! - **await**: the joiner waits for its own row as a member.
//! - **commit**: the joiner runs `post_join`, spends the token, writes `daemon.yaml`, and removes
//!   the record.
//!
//! A leader that cannot connect to the joiner rejects the join with the reason.
//!
//! The joiner may be a voter from the first confirm request onwards. It then deletes its log only after
//! the leader has confirmed that it is not a member (`Gone`), because a two-member cluster could not
//! elect a leader without that vote.
//!
//! When `on_new_member` fails on any member, the leader drops the joiner before it votes. When `post_join` fails, the
//! joiner has the leader remove it (`Withdraw`) before it deletes its log. In both cases the token can be used again,
//! because the joiner spends it last.

pub(super) mod admission;
mod reachability;
pub mod rebuild;
pub(crate) mod repair;
pub mod tokens;
mod versions;

use microcluster_client::{Address, Fingerprint, InitConfig, JoinRequest, MemberLocal, Name, Secret, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) use self::admission::{AdmitError, ConfirmError, JoinerState};
use self::tokens::TokenRow;
use crate::cluster::members::{MemberRow, RowRole};
use crate::cluster::upgrade::Versions;
use crate::db::{Level, ModuleVersions, NodeId};

/// What a joiner needs to continue after a crash. It stores this before it does anything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRecord {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    /// The DNS name that `address` was resolved from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<microcluster_client::HostAddress>,
    /// For the application's hooks.
    pub config: InitConfig,
    /// The secret of the token, which authenticates the joiner to the leader.
    pub secret: Secret,
    pub cluster_cert: String,
    pub cluster_key: Secret,
    /// The members to ask for the confirmation. The first one is the member that answered last.
    pub members: Vec<MemberLocal>,
    /// This is a member with corrupt files that joins again. Its application's hooks do not run.
    #[serde(default)]
    pub is_rebuild: bool,
    /// The hook `post_join` does not run again: it has succeeded, or the join cannot be undone any more.
    #[serde(default)]
    pub is_agreed: bool,
    #[serde(default)]
    pub failure_domain: u64,
}

/// Sent in one JSON object with the [`JoinRequest`]. A 0.1.0 leader ignores it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JoinerVersions {
    /// How many schema updates of each module the joiner has.
    #[serde(default, skip_serializing_if = "ModuleVersions::is_empty")]
    pub modules: ModuleVersions,
    /// The lowest level of a cluster in which the joiner serves. Earlier releases serve at their own level alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves_since: Option<Level>,
}

/// What an admitted joiner sends with the request to confirm it or to drop it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub member_id: NodeId,
    pub secret: Secret,
}

/// What a joiner does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Record,
    Open,
    /// As `Open`, but after a restart: the joiner may vote already, so it must keep its log.
    Reopen,
    Confirm,
    Await,
    Commit,
    /// The hook `post_join` has failed: have the leader remove this member.
    Withdraw,
    /// Tell the leader, and delete all files of the join.
    Undo,
    /// This is a member.
    Joined,
    /// This is not a member, and nothing of the join is left.
    NotJoined,
    /// The join pauses, and continues at the next start of the daemon.
    Suspended,
}

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The leader says that this daemon is not joining.
    Gone,
    /// A hook of the application has failed.
    Rejected,
    /// The step has failed, or its outcome is still unknown after the timeout.
    Failed,
}

impl Step {
    /// The step that follows.
    pub fn next(self, outcome: Outcome) -> Step {
        use Outcome::{Done, Failed, Gone, Rejected};
        match (self, outcome) {
            (step @ (Step::Joined | Step::NotJoined | Step::Suspended), _) => step,
            (Step::Record, Done) => Step::Open,
            (Step::Open | Step::Reopen, Done) => Step::Confirm,
            (Step::Confirm, Done) => Step::Await,
            (Step::Await, Done) => Step::Commit,
            (Step::Commit, Done) => Step::Joined,
            (Step::Commit, Rejected) => Step::Withdraw,
            (Step::Withdraw, Done) => Step::Undo,
            (Step::Undo, Done) => Step::NotJoined,
            // The joiner cannot vote yet. If the leader cannot be told, it drops the row after its timeout.
            (Step::Record | Step::Open, Failed | Rejected) => Step::Undo,
            // The joiner may vote already; only the leader knows.
            (Step::Reopen | Step::Confirm | Step::Await | Step::Commit | Step::Withdraw | Step::Undo, Failed)
            | (Step::Reopen | Step::Confirm | Step::Await | Step::Withdraw | Step::Undo, Rejected) => Step::Suspended,
            (Step::Undo, Gone) => Step::NotJoined,
            (_, Gone) => Step::Undo,
        }
    }

    /// The name of the test breakpoint after this step, for the steps of a successful join.
    pub fn done(self) -> Option<&'static str> {
        match self {
            Step::Record => Some("recorded"),
            Step::Open => Some("opened"),
            Step::Confirm => Some("confirmed"),
            Step::Await => Some("awaited"),
            _ => None,
        }
    }

    /// The step with which a suspended join continues.
    pub fn again(self) -> Step {
        match self {
            // The leader may have removed this member meanwhile.
            Step::Await | Step::Commit => Step::Confirm,
            Step::Withdraw => Step::Commit,
            step => step,
        }
    }

    pub fn is_final(self) -> bool {
        matches!(self, Step::Joined | Step::NotJoined | Step::Suspended)
    }
}

/// A daemon that presents a join token.
#[derive(Clone, Debug)]
pub(crate) struct Joiner {
    pub identity: MemberLocal,
    /// The fingerprint of the certificate in `identity`.
    pub fingerprint: Fingerprint,
    pub versions: Versions,
    /// As [`JoinerVersions::serves_since`].
    pub serves_since: Option<Level>,
    /// The secret in the token.
    pub secret: Secret,
}

impl Joiner {
    pub fn new(request: JoinRequest, fingerprint: Fingerprint, sqlite: u64, further: JoinerVersions) -> Self {
        let JoinerVersions { modules, serves_since } = further;
        let (schema_internal, schema_external) = (request.schema_internal_version, request.schema_external_version);
        let JoinRequest { name, address, certificate, extensions, secret, .. } = request;
        let identity = MemberLocal { name, address, certificate };
        let versions = Versions { schema_internal, schema_external, extensions, sqlite, modules };
        Joiner { identity, fingerprint, versions, serves_since, secret }
    }
}

/// What the leader knows when it decides about a joiner.
pub(crate) struct Situation<'a> {
    pub tokens: &'a [TokenRow],
    pub members: &'a [MemberRow],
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
    /// The row from an earlier try with this token.
    pub earlier: Option<Earlier>,
}

/// The row from an earlier try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// The same daemon tries again. It gets the same answer, because the first one may have been lost.
    Same(NodeId),
    /// Another daemon uses the token, or the same one with a new certificate or address.
    Other(NodeId),
}

/// Why the leader does not admit a joiner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(
        "unknown join token: it was used, revoked, or created before the cluster was recovered; create a new one \
         with `microctl tokens add {name}` on a member"
    )]
    TokenUnknown { name: Name },
    #[error(
        "the join token expired at {at}, and it is now {now}; create a new one with `microctl tokens add {name}` \
         on a member"
    )]
    TokenExpired { name: Name, at: Timestamp, now: Timestamp },
    #[error(
        "the join token is for the name {token_name}, not for {name}; join with that name, or create a token with \
         `microctl tokens add {name}` on a member"
    )]
    TokenForOther { name: Name, token_name: Name },
    #[error(
        "a remote with name \"{name}\" already exists; it is a member: remove it first with `microctl cluster remove \
         {name}`, or join under another name"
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
}

/// Decides whether a joiner is admitted.
pub(crate) fn admit(situation: &Situation<'_>, joiner: &Joiner) -> Result<Admission, Rejection> {
    let Situation { members, now, .. } = *situation;
    let MemberLocal { name, address, .. } = &joiner.identity;
    let token = tokens::find(situation.tokens, &joiner.secret);
    let token = token.ok_or_else(|| Rejection::TokenUnknown { name: name.clone() })?;
    if token.name != *name {
        return Err(Rejection::TokenForOther { name: name.clone(), token_name: token.name.clone() });
    }
    if token.is_expired(now) {
        return Err(Rejection::TokenExpired { name: name.clone(), at: token.expires_at, now });
    }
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
    versions::check(situation, joiner)?;
    let earlier = members.iter().find(is_earlier_try).map(|row| {
        let is_same = row.identity.address == *address && row.has_certificate(joiner.fingerprint);
        if is_same { Earlier::Same(row.id) } else { Earlier::Other(row.id) }
    });
    Ok(Admission { token_id: token.id, earlier })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::cluster::members::tests::{row, versions};
    use crate::join_token::new_secret;
    use crate::tls::{Generate, KeyPair};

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
                secret: tokens[0].secret.clone(),
            },
            tokens,
            leader,
        }
    }

    impl Fixture {
        fn admit(&self) -> Result<Admission, Rejection> {
            let Fixture { tokens, members, leader, cluster, joiner } = self;
            admit(&Situation { tokens, members, leader, cluster: cluster.clone(), now: Timestamp::now() }, joiner)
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
        assert!(matches!(f.admit(), Err(Rejection::NameTaken { .. })));
    }

    #[test]
    fn refusals_name_the_reason() {
        let refused = |change: &dyn Fn(&mut Fixture)| {
            let mut f = fixture();
            change(&mut f);
            f.admit().unwrap_err()
        };
        assert!(matches!(refused(&|f| f.joiner.secret = new_secret()), Rejection::TokenUnknown { .. }));
        assert!(matches!(refused(&|f| f.joiner.secret = "".into()), Rejection::TokenUnknown { .. }));
        assert!(matches!(
            refused(&|f| f.joiner.secret = f.tokens[1].secret.clone()),
            Rejection::TokenForOther { token_name, .. } if token_name == "c3"
        ));
        assert!(matches!(
            refused(&|f| f.tokens[0].expires_at = "2020-01-01T00:00:00Z".parse().unwrap()),
            Rejection::TokenExpired { .. }
        ));
        assert!(matches!(
            refused(&|f| f.members[0].identity.name = "c2".parse().unwrap()),
            Rejection::NameTaken { .. }
        ));
        assert!(matches!(
            refused(&|f| f.joiner.identity.address = f.members[0].identity.address),
            Rejection::AddressTaken { member, .. } if member == "c1"
        ));
        assert!(matches!(
            refused(&|f| f.joiner.fingerprint = Fingerprint::of_pem(&f.members[0].identity.certificate).unwrap()),
            Rejection::CertificateTaken { member } if member == "c1"
        ));
        assert!(matches!(refused(&|f| f.cluster.internal = 0), Rejection::Upgrading));
        assert!(matches!(
            refused(&|f| f.joiner.versions.schema_internal = 2),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "2" && cluster == "1"
        ));
        assert!(matches!(
            refused(&|f| f.joiner.versions.extensions.clear()),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "[]" && cluster == "[a]"
        ));
        let modules = |version| std::collections::BTreeMap::from([("inventory".to_owned(), version)]).into();
        assert!(matches!(
            refused(&|f| f.joiner.versions.modules = modules(Some(2))),
            Rejection::VersionDiffers { joiner, cluster, .. } if joiner == "[module inventory 2]" && cluster == "[]"
        ));
        let mut f = fixture();
        f.joiner.versions.modules = modules(None);
        assert!(f.admit().is_ok(), "a daemon that has given up the module needs no version of it");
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
        assert!(matches!(f.admit(), Err(Rejection::VersionDiffers { .. })), "a join begins no upgrade");
    }

    #[test]
    fn the_steps_of_a_join_in_order() {
        let mut step = Step::Record;
        let mut taken = vec![step];
        while !step.is_final() {
            step = step.next(Outcome::Done);
            taken.push(step);
        }
        assert_eq!(taken, [Step::Record, Step::Open, Step::Confirm, Step::Await, Step::Commit, Step::Joined]);
    }

    #[test]
    fn after_a_confirm_only_the_leader_can_undo_the_join() {
        for step in [Step::Reopen, Step::Confirm, Step::Await, Step::Commit, Step::Withdraw] {
            assert_eq!(step.next(Outcome::Failed), Step::Suspended, "{step:?}");
        }
        assert_eq!(Step::Commit.next(Outcome::Rejected), Step::Withdraw, "the leader has to remove the member first");
        assert_eq!(Step::Withdraw.next(Outcome::Done), Step::Undo);
        for step in [Step::Record, Step::Open, Step::Confirm, Step::Await, Step::Withdraw] {
            assert_eq!(step.next(Outcome::Gone), Step::Undo, "{step:?}");
        }
        for step in [Step::Record, Step::Open] {
            assert_eq!(step.next(Outcome::Failed), Step::Undo, "{step:?}");
        }
        assert_eq!(Step::Undo.next(Outcome::Done), Step::NotJoined);
    }

    /// The leader can remove a member while its join waits.
    #[test]
    fn a_suspended_join_asks_the_leader_again() {
        for (step, next) in [
            (Step::Reopen, Step::Reopen),
            (Step::Confirm, Step::Confirm),
            (Step::Await, Step::Confirm),
            (Step::Commit, Step::Confirm),
            (Step::Withdraw, Step::Commit),
            (Step::Undo, Step::Undo),
        ] {
            assert_eq!(step.again(), next);
        }
    }
}
