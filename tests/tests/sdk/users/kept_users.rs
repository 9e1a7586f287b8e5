//! The users of a backup, while a new cluster is restored from it.

use std::sync::Arc;

use cluster_tests::{finished, microctl_command};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Hooks, InitConfig, Result, State};
use microcluster_client::UserRequest;
use tokio::sync::{Notify, RwLock};

use super::{ask, client, product};

#[derive(Clone, Default)]
struct Gate(Arc<(Notify, RwLock<()>)>);

impl Hooks for Gate {
    async fn post_bootstrap(&self, _: &State, _: &InitConfig) -> Result<()> {
        self.0.0.notify_one();
        drop(self.0.1.read().await);
        Ok(())
    }
}

async fn microctl(member: &Member, arguments: &str) {
    finished(microctl_command().arg("--state-dir").arg(member.dir()).args(arguments.split(' '))).await.done();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_user_gets_503_until_the_restore_is_done() {
    let (old, dir) = (Cluster::start(1, product).await, tempfile::tempdir().unwrap());
    let token = old.member(0).client().add_user(&UserRequest::token("tom".parse().unwrap())).await.unwrap();
    let backup = dir.path().join("backup.tar.gz").display().to_string();
    microctl(old.member(0), &format!("backup {backup}")).await;

    let gate = Gate::default();
    let hooks = gate.clone();
    let mut new = Cluster::start(0, move |builder| product(builder).hooks(hooks.clone())).await;
    let member = &*new.add_uninitialised().await;
    let flags = "--keep users --beside --restore-order after-hook";
    let init = format!("init n1 {} --bootstrap --restore {backup} {flags}", member.address());
    let held = gate.0.1.write().await;
    let during = async {
        gate.0.0.notified().await;
        assert_eq!(ask(&client(member, &token), "/1.0/any-user").await, Err(Some(503)));
        drop(held);
    };
    tokio::join!(microctl(member, &init), during);
    let is_known = async || ask(&client(member, &token), "/1.0/any-user").await.map_err(|code| format!("{code:?}"));
    eventually("the user is known", is_known).await;
}
