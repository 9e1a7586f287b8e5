//! Crosses each kind of credential, access rule and transport, direct and forwarded, with each class of member state:
//! stale, a new node, no node, no cluster, and not serving. `table` has the oracle.

mod application;
mod credentials;
#[allow(dead_code, reason = "the tests of single sign-on use the rest")]
#[path = "../../cluster/oidc/server.rs"]
mod issuer;
mod open_requests;
mod site;
mod table;

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster_db::internal::AsInternal;
use serde_json::json;

use self::credentials::{Credential, Kind, Listener};
use self::open_requests::OpenRequests;
use self::site::Site;
use self::table::Standing::{self, Invalid, New, RevokedUnseen, Valid};
use self::table::{Row, Serves, Table};

/// The voters have the indexes below these.
const STAND_BY: usize = 3;
const GUEST: usize = 4;
const NEWCOMER: usize = 5;

struct Test {
    site: Arc<Site>,
    cluster: Cluster,
    table: Table,
    /// The voter whose state changes, and the two that keep the quorum.
    subject: usize,
    others: [usize; 2],
    valid: Vec<Credential>,
    revoked: Vec<Credential>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_has_the_right_caller_or_a_retryable_error_in_every_state() {
    let mut test = Test::start().await;
    test.stale().await;
    test.starting().await;
    let open = test.new_node().await;
    test.other_cluster(open).await;
    test.table.check_writes(test.cluster.member(test.others[0])).await;
}

impl Test {
    async fn start() -> Test {
        let site = Site::new().await;
        let mut cluster = site.cluster(GUEST + 1).await;
        let leader = cluster.leader().await;
        let mut valid = Credential::unstored(&site.issuer.issuer().token(json!({})));
        valid.extend(Credential::users(cluster.member(leader), "valid").await);
        let mut revoked = Credential::users(cluster.member(leader), "revoked").await;
        revoked.push(Credential::of_member(cluster.member(GUEST)));
        valid.push(Credential::of_member(cluster.member(leader)));
        cluster.member_mut(GUEST).stop().await;
        let others = [leader, (leader + 1) % STAND_BY];
        Test { site, cluster, table: Table::default(), subject: (leader + 2) % STAND_BY, others, valid, revoked }
    }

    /// The subject misses revocations and a join. The stand-by applies the revocations, and then reaches only the
    /// subject, whose member list still has the removed member.
    async fn stale(&mut self) {
        let (subject, via) = (self.subject, self.others[0]);
        self.catch_up(subject).await;
        self.others.into_iter().for_each(|other| self.cluster.cut_link(subject, other));
        for credential in &self.revoked {
            credential.revoke(self.cluster.member(via)).await;
        }
        let mut new = Credential::users(self.cluster.member(via), "new").await;
        self.catch_up(STAND_BY).await;
        let credentials = with(&self.revoked, Invalid);
        let direct = self.site.extra(STAND_BY);
        let serves = Serves::All;
        self.table.check(Row { state: "with a lagging peer", serves, credentials, direct, forwarded: None }).await;

        self.others.into_iter().for_each(|other| self.cluster.cut_link(STAND_BY, other));
        let credentials = [with(&self.valid, Valid), with(&self.revoked, Invalid)].concat();
        let forwarded = self.forwarded(subject, STAND_BY);
        let direct = self.site.extra(STAND_BY);
        let serves = Serves::WithoutQuorum;
        self.table.check(Row { state: "without a quorum", serves, credentials, direct, forwarded }).await;
        // The subject's list can arrive after those requests have given up.
        let trusted = self.cluster.member(STAND_BY).state().trusted_members();
        let removed = self.cluster.member(GUEST).name();
        assert!(trusted.iter().all(|member| member.name != *removed), "a removed member is trusted again");

        self.cluster.cut_link(subject, STAND_BY);
        // It has to join through a member of the majority.
        let name = self.cluster.add_uninitialised().await.name().clone();
        let token = self.cluster.member(via).app().new_join_token(name.clone(), None).await.unwrap();
        let newcomer = self.cluster.member(NEWCOMER);
        newcomer.app().join(name, newcomer.address(), token, Default::default()).await.unwrap();
        new.push(Credential::of_member(newcomer));
        let credentials = [with(&self.valid, Valid), with(&new, New), with(&self.revoked, RevokedUnseen)].concat();
        let forwarded = self.forwarded(NEWCOMER, subject);
        let direct = self.site.extra(subject);
        let lagging = Row { state: "lagging", serves, credentials, direct, forwarded };
        self.table.check(lagging.clone()).await;
        let relayed = Credential::relayed_by(self.cluster.member(NEWCOMER));
        let credentials = vec![(&relayed, New)];
        let lagging = Row { state: "unknown sender", serves: Serves::Nothing, credentials, forwarded: None, ..lagging };
        self.table.check(lagging.clone()).await;
        let catching_up = Row { state: "catching up", serves: Serves::All, ..lagging };

        // A member waits less than a second for a quorum before it gives up on a sender, and longer for a client.
        let heal = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            self.cluster.heal();
        };
        tokio::join!(self.table.check(catching_up), heal);
        self.catch_up(subject).await;
        for index in [STAND_BY, NEWCOMER] {
            let name = self.cluster.member(index).name();
            let remove = async || self.cluster.member(via).app().remove_member(name, true).await;
            eventually("a member is removed", remove).await;
            self.cluster.member_mut(index).kill();
        }
    }

    /// The start reads the certificate twice. The second read hangs once the cluster address is open.
    async fn starting(&mut self) {
        let subject = self.subject;
        let direct = Listener::of(self.cluster.member(subject));
        let forwarded = self.forwarded(self.others[0], subject);
        self.cluster.member_mut(subject).stop().await;
        self.site.hold_certificate(subject);
        let requests = async {
            self.site.release_certificate(subject, Site::hold_certificate).await;
            let client = self.valid[0].client(&direct);
            eventually("the cluster address is open", async || client.status().await).await;
            let credentials = [with(&self.valid, Valid), with(&self.revoked, Invalid)].concat();
            let row = Row { state: "starting", serves: Serves::Nothing, credentials, direct, forwarded };
            // The requests that wait for the start then meet a member.
            let finish = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.site.release_certificate(subject, Site::put_certificate).await;
            };
            tokio::join!(self.table.check(row), finish);
        };
        tokio::join!(self.cluster.member_mut(subject).start(), requests);
    }

    /// Moves and rebuilds the subject. Returns the requests of valid callers, which have survived that.
    async fn new_node(&mut self) -> OpenRequests {
        let subject = self.subject;
        let extra = self.site.extra(subject);
        self.catch_up(subject).await;
        let mut kept = OpenRequests::new(&self.valid, &extra).await;
        for state in ["moved", "rebuilt"] {
            let doomed = Credential::users(self.cluster.member(self.others[0]), state).await;
            let open = OpenRequests::new(&doomed, &extra).await;
            let member = self.cluster.member(subject);
            let former = member.state().database().unwrap();
            match state {
                "moved" => member.client().set_address(address_free()).await.unwrap(),
                _ => former.internal().mark_for_rebuild("the test says so".to_owned()).await,
            }
            let has_next = async || {
                let database = member.state().database().map_err(|error| error.to_string())?;
                (database.internal().serial() > former.internal().serial()).then_some(()).ok_or("no".to_owned())
            };
            eventually("the member has a new node", has_next).await;
            self.catch_up(subject).await;
            for credential in &doomed {
                credential.revoke(self.cluster.member(self.others[0])).await;
            }
            open.assert_closed(state).await;
            kept.assert_working(state).await;
            self.revoked.retain(|credential| credential.kind == Kind::Member);
            self.revoked.extend(doomed);
        }
        let credentials = [with(&self.valid, Valid), with(&self.revoked, Invalid)].concat();
        let forwarded = self.forwarded(self.others[0], subject);
        self.table.check(Row { state: "new node", serves: Serves::All, credentials, direct: extra, forwarded }).await;
        kept
    }

    /// The subject leaves, and joins a cluster with a shorter log.
    async fn other_cluster(&mut self, open: OpenRequests) {
        let other = self.site.other_cluster().await;
        let member = self.cluster.member(self.subject);
        let extra = self.site.extra(self.subject);
        let gate = &self.site.hooks[self.subject].0;
        let row = |state, serves, credentials, direct| Row { state, serves, credentials, direct, forwarded: None };

        let late_gate = self.site.late.0.write().await;
        let callers: Vec<_> = self.valid.iter().filter(|credential| credential.owner().is_some()).collect();
        for (earlier, credential) in callers.iter().enumerate() {
            let client = credential.client(&extra);
            tokio::spawn(async move { client.query_raw(Method::POST, "/1.0/late", "").await.map(drop).ok() });
            let has_started = async || (count(member, "request = 'late'").await > earlier).then_some(()).ok_or("no");
            eventually("the handler has started", has_started).await;
        }

        let held = gate.write().await;
        self.cluster.member(self.others[0]).app().remove_member(member.name(), false).await.unwrap();
        let credentials = [with(&self.valid, Valid), with(&self.revoked, Invalid)].concat();
        self.table.check(row("leaving", Serves::Nothing, credentials, extra.clone())).await;
        drop(held);
        member.app().ready(Duration::from_mins(1)).await.unwrap();
        open.assert_closed("no cluster").await;
        self.table.check(row("no cluster", Serves::Nothing, with(&self.valid, Invalid), extra.clone())).await;

        let local = Credential::users(other.member(0), "local").await;
        let (unstored, foreign): (Vec<_>, Vec<_>) =
            self.valid.iter().cloned().partition(|credential| matches!(credential.kind, Kind::Issued | Kind::ApiKey));
        let credentials = [with(&local, Valid), with(&unstored, Valid), with(&foreign, Invalid)].concat();
        let address = address_free();
        let held = gate.write().await;
        let token = other.member(0).app().new_join_token("hopper".parse().unwrap(), None).await.unwrap();
        let joining = async {
            let listener = Listener { address, ..Listener::of(other.member(0)) };
            let client = self.valid[0].client(&listener);
            eventually("the cluster address is open", async || client.status().await).await;
            self.table.check(row("joining", Serves::Nothing, credentials.clone(), listener)).await;
            drop(held);
        };
        let app = member.app();
        tokio::join!(app.join("hopper".parse().unwrap(), address, token, Default::default()), joining).0.unwrap();
        self.table.check(row("in another cluster", Serves::All, credentials, extra)).await;

        drop(late_gate);
        // The lock is fair, so this waits for the handlers.
        drop(self.site.late.0.write().await);
        assert_eq!(count(member, "request IN ('late', 'open')").await, 0, "a request has reached the next cluster");
        self.table.check_writes(member).await;
    }

    fn forwarded(&self, via: usize, target: usize) -> Option<(Listener, microcluster_client::Name)> {
        Some((Listener::of(self.cluster.member(via)), self.cluster.member(target).name().clone()))
    }

    /// Waits until a member has all acknowledged writes, and trusts the members that the leader trusts.
    async fn catch_up(&self, index: usize) {
        let state = self.cluster.member(index).state();
        eventually("a member catches up", async || {
            state.database()?.linearize().await?;
            let is_same = state.trusted_members() == self.cluster.member(self.others[0]).state().trusted_members();
            is_same.then_some(()).ok_or_else(|| microcluster::Error::unavailable("it trusts other members"))
        })
        .await;
    }
}

fn with(credentials: &[Credential], standing: Standing) -> Vec<(&Credential, Standing)> {
    credentials.iter().map(|credential| (credential, standing)).collect()
}

async fn count(member: &Member, condition: &str) -> usize {
    let sql = format!("SELECT count(*) FROM writes WHERE {condition}");
    let count = member.state().database().unwrap().query_row_as(Consistency::Linearizable, &sql, ()).await;
    count.unwrap().map_or(0, |count: u32| count as usize)
}
