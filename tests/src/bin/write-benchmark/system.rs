//! A cluster of three members of any of the compared systems.

use std::path::Path;

use cluster_tests::{Daemon, Fixtures, TestCluster, eventually};
use microcluster_client::{Secret, SqlPermissions, TablePattern, UserRequest, client_config};

use crate::connection::{Connection, Result};
use crate::etcd::Etcd;
use crate::faults::recover;
use crate::go_daemon::GoCluster;
use crate::process::Process;
use crate::workload::{Sender, Workload};
use crate::{start, three_daemons};

pub enum System {
    Microcluster {
        version: &'static str,
        cluster: TestCluster,
        /// With a token, clients use TLS. Otherwise they use the control sockets.
        token: Option<Secret>,
    },
    Etcd(Etcd),
    Go(GoCluster),
}

impl System {
    pub async fn on_sockets(version: &'static str, binary: &Path, flags: &[&str]) -> System {
        let mut daemons = three_daemons();
        daemons.iter_mut().for_each(|daemon| daemon.arguments(flags.iter().copied()));
        System::Microcluster { version, cluster: start(binary, daemons).await, token: None }
    }

    pub async fn over_tls(version: &'static str, binary: &Path) -> System {
        let cluster = start(binary, three_daemons()).await;
        System::Microcluster { version, token: Some(application_token(&cluster).await), cluster }
    }

    pub fn name(&self) -> &'static str {
        match self {
            System::Microcluster { version, .. } => version,
            System::Etcd(_) => "etcd",
            System::Go(_) => "Go daemon",
        }
    }

    pub async fn connect(&self, member: usize) -> Result<Sender> {
        Ok(match self {
            System::Microcluster { cluster, token, .. } => {
                let member = &cluster.members[member];
                Sender::Member(match token {
                    Some(token) => {
                        Connection::tls(member.address(), client_config(None, &member.trust())?).bearer(token)
                    }
                    None => Connection::control_socket(member),
                })
            }
            System::Etcd(etcd) => Sender::Etcd(etcd.connect(member).await?),
            System::Go(cluster) => Sender::Go(cluster.connect(member)),
        })
    }

    /// Writes through `member`, on a new connection.
    pub async fn insert(&self, member: usize) -> Result<()> {
        self.connect(member).await?.send(Workload::Insert, 0).await
    }

    pub async fn leader(&self) -> usize {
        match self {
            System::Microcluster { cluster, .. } => cluster.leader().await,
            System::Etcd(etcd) => eventually("etcd has a leader", async || etcd.leader().await).await,
            System::Go(cluster) => cluster.leader().await,
        }
    }

    pub fn process_ids(&self) -> Vec<u32> {
        match self {
            System::Microcluster { cluster, .. } => cluster.members.iter().map(Daemon::process_id).collect(),
            System::Etcd(Etcd { processes, .. }) | System::Go(GoCluster { processes, .. }) => {
                processes.iter().map(Process::id).collect()
            }
        }
    }

    pub fn kill(&mut self, member: usize) {
        match self {
            System::Microcluster { cluster, .. } => cluster.members[member].kill(),
            System::Etcd(Etcd { processes, .. }) | System::Go(GoCluster { processes, .. }) => processes[member].kill(),
        }
    }

    /// Starts a killed member, and waits until it accepts writes.
    pub async fn start_again(&mut self, member: usize) {
        match self {
            System::Microcluster { cluster, .. } => recover(cluster).await,
            System::Etcd(Etcd { processes, .. }) | System::Go(GoCluster { processes, .. }) => {
                processes[member].start_again();
            }
        }
        eventually("the restarted member accepts writes", async || self.insert(member).await).await;
    }
}

/// The token of a user who has SQL permissions and is not an admin, as an application would be.
pub async fn application_token(cluster: &TestCluster) -> Secret {
    let admin = cluster.any().client();
    admin.grant_sql("shop", &SqlPermissions::default().write([TablePattern::all()])).await.unwrap();
    let mut user = UserRequest::token("shop".parse().unwrap());
    user.groups = vec!["shop".parse().unwrap()];
    admin.add_user(&user).await.unwrap()
}
