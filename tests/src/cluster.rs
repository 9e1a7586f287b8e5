//! A test cluster of daemon processes.

use microcluster_client::{Error, MemberStatus, Role, Timestamp, Verdict};

use crate::status_invariant::Watchdog;
use crate::{Daemon, Network, eventually};

/// Daemons `c1`, `c2`, … that are one cluster.
#[derive(Debug)]
pub struct TestCluster {
    /// The daemons, in the order of their joins.
    pub members: Vec<Daemon>,
}

impl TestCluster {
    /// Starts a cluster of `count` new daemons and waits until each of them lists all others online.
    pub async fn start(count: usize) -> Self {
        TestCluster::of((1..=count).map(|number| Daemon::new(&format!("c{number}"))).collect()).await
    }

    /// Starts these daemons, bootstraps the first, joins the others to it one after the other, and
    /// waits as [`TestCluster::start`] does.
    pub async fn of(daemons: Vec<Daemon>) -> Self {
        let (mut cluster, watchdog) = (TestCluster::unwatched(daemons).await, Watchdog::new());
        cluster.members.iter_mut().for_each(|member| member.watch(&watchdog));
        cluster
    }

    /// Like [`TestCluster::of`], without the test writes that check the status during faults.
    pub async fn unwatched(mut daemons: Vec<Daemon>) -> Self {
        daemons.iter_mut().for_each(Daemon::spawn);
        let mut cluster = TestCluster { members: Vec::new() };
        for mut daemon in daemons {
            daemon.wait_ready().await;
            match cluster.members.first() {
                None => daemon.bootstrap().await,
                Some(first) => {
                    let token = first.token(daemon.name()).await;
                    daemon.join_retrying(&token).await;
                }
            }
            cluster.members.push(daemon);
        }
        let mut names: Vec<_> = cluster.members.iter().map(|member| member.name().as_str()).collect();
        names.sort_unstable();
        cluster.settled(&names).await;
        cluster
    }

    /// Starts a cluster with one member on each host of a network.
    pub async fn on(network: &Network) -> Self {
        let daemon = |host: usize| Daemon::on(&format!("c{}", host + 1), network, host);
        TestCluster::of((0..network.hosts()).map(daemon).collect()).await
    }

    /// Starts a new daemon and joins it to the cluster.
    pub async fn add(&mut self, name: &str) -> &Daemon {
        let mut daemon = Daemon::start(name).await;
        self.members[0].watchdog.iter().for_each(|watchdog| daemon.watch(watchdog));
        let token = self.members[0].token(daemon.name()).await;
        daemon.join_retrying(&token).await;
        self.members.push(daemon);
        &self.members[self.members.len() - 1]
    }

    /// Starts the process of each member that does not run, and then waits until all members are ready.
    pub async fn start_all(&mut self) {
        self.members.iter_mut().filter(|member| !member.is_running()).for_each(Daemon::spawn);
        for member in &mut self.members {
            member.wait_ready().await;
        }
    }

    /// The index of the leader, once all members that respond name the same one and are a majority.
    pub async fn leader(&self) -> usize {
        eventually("a leader", async || {
            let mut seen = Vec::new();
            for member in self.running() {
                if let Ok(status) = member.status().await
                    && status.quorum
                    && let Some(leader) = status.leader
                {
                    seen.push(leader.name);
                }
            }
            let index = |name| self.members.iter().position(|member| member.name() == name);
            match seen.first() {
                Some(first) if seen.len() * 2 > self.members.len() && seen.iter().all(|name| name == first) => {
                    index(first).ok_or_else(|| format!("{first} leads"))
                }
                _ => Err(format!("the members name the leaders {seen:?}")),
            }
        })
        .await
    }

    /// The index of a running member that does not lead.
    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        let follows = |(index, member): (usize, &Daemon)| (index != leader && member.is_running()).then_some(index);
        self.members.iter().enumerate().find_map(follows).expect("a follower")
    }

    /// The members whose processes run.
    pub fn running(&self) -> impl Iterator<Item = &Daemon> {
        self.members.iter().filter(|member| member.is_running())
    }

    /// The first running member.
    #[must_use]
    pub fn any(&self) -> &Daemon {
        self.running().next().expect("a running member")
    }

    /// Waits until each running member lists exactly these names, all online, with three voters or as many as
    /// its environment asks for, or fewer in a smaller cluster.
    pub async fn settled(&self, names: &[&str]) {
        for member in self.running() {
            let what = format!("{} sees the members {names:?}", member.name());
            eventually(&what, async || {
                let members = member.members().await.map_err(|e| e.to_string())?;
                let seen: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
                let online = members.iter().all(|member| member.status == MemberStatus::Online);
                let voters = members.iter().filter(|member| member.role == Role::Voter).count();
                let is_so = seen == names && online && voters == names.len().min(member.voters());
                is_so.then_some(()).ok_or_else(|| format!("{members:?}"))
            })
            .await;
        }
    }

    /// Waits until `cluster verify` finds `count` members with the same content. Only members that
    /// did not respond may be compared again: the first comparison rebuilds a member that differs,
    /// so a second one would no longer find the difference.
    ///
    /// # Panics
    /// When a member differs or is damaged.
    pub async fn all_same(&self, count: usize) {
        eventually(&format!("{count} members have the same content"), async || {
            let found = self.any().client().verify_database().await.map_err(|e| e.to_string())?;
            let with = |verdict: Verdict| found.members.iter().filter(|member| member.verdict == verdict).count();
            assert_eq!(with(Verdict::Different) + with(Verdict::Damaged), 0, "{found:?}");
            if with(Verdict::Same) == count { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }

    /// Waits until the replicas of all running members have the same content.
    pub async fn replicas_agree(&self) {
        eventually("the replicas agree", async || -> Result<(), String> {
            let error = |e: Error| e.to_string();
            let expected = self.any().content().await.map_err(error)?;
            for member in self.running() {
                let found = member.content().await.map_err(error)?;
                if let Some((found, expected)) = difference(&found, &expected) {
                    let (name, other) = (member.name(), self.any().name());
                    return Err(format!("{name} has {found:.300}, {other} has {expected:.300}"));
                }
            }
            Ok(())
        })
        .await;
    }
}

/// The first pair of lines that differ in more than timestamps, because members note heartbeats between two dumps.
/// Events may come between them too: a member that makes a dump is slow.
fn difference<'a>(a: &'a str, b: &'a str) -> Option<(&'a str, &'a str)> {
    const END: &str = "nothing more";
    let is_event = |line: &&str| {
        ["core_cluster_events", "core_cluster_silent"]
            .iter()
            .any(|table| line.starts_with(&format!("INSERT INTO \"{table}\"")))
    };
    let (mut a, mut b) = (a.lines().filter(|line| !is_event(line)), b.lines().filter(|line| !is_event(line)));
    loop {
        match (a.next(), b.next()) {
            (None, None) => return None,
            (Some(left), Some(right)) if left == right || without_times(left).eq(without_times(right)) => {}
            (left, right) => return Some((left.unwrap_or(END), right.unwrap_or(END))),
        }
    }
}

/// The parts of a line of SQL, split at quotes, without the timestamps.
fn without_times(line: &str) -> impl Iterator<Item = &str> {
    line.split('\'').filter(|text| text.parse::<Timestamp>().is_err())
}
