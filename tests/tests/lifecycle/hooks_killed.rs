//! Daemons that are killed during a join hook. Afterwards, the joining daemon is either a member or able to retry.

use std::assert_matches;

use microcluster::testing::eventually;
use microcluster::{App, InitConfig};
use microcluster_client::{Error, MemberStatus, Role};

use crate::lifecycle::journal::Journal;

/// Waits until a member lists this many members, all online and none pending.
async fn wait_complete(app: &App, count: usize) {
    eventually("the cluster is complete", async || {
        let members = app.members().await.map_err(|e| e.to_string())?;
        let is_well = members.iter().all(|one| one.status == MemberStatus::Online && one.role != Role::Pending);
        (members.len() == count && is_well).then_some(()).ok_or_else(|| format!("{members:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_joiner_killed_in_a_hook_continues_or_can_join_again() {
    for (hook, continues) in [("n3 pre_join", false), ("n3 post_join", true)] {
        let (mut cluster, journal) = Journal::cluster(2, false).await;
        journal.hold(hook);
        let joiner = cluster.add_uninitialised().await;
        let (app, name, address) = (joiner.app(), joiner.name().clone(), joiner.address());
        let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
        let join = {
            let (app, name, token) = (app.clone(), name.clone(), token.clone());
            tokio::spawn(async move { app.join(name, address, token, InitConfig::default()).await })
        };
        journal.wait_for(hook).await;
        cluster.member_mut(2).kill();
        join.await.unwrap().unwrap_err();
        journal.heal();
        cluster.member_mut(2).start().await;
        if !continues {
            let none = app.local_client().cluster_members().await.unwrap_err();
            assert_matches!(none, Error::Status { code: 503, .. }, "{hook}: {none}");
            wait_complete(&cluster.member(0).app(), 2).await;
            app.join(name, address, token, InitConfig::default()).await.unwrap();
        }
        for index in 0..3 {
            wait_complete(&cluster.member(index).app(), 3).await;
        }
        assert!(cluster.member(1).app().list_join_tokens().await.unwrap().is_empty(), "{hook}: the token remains");
    }
}

#[tokio::test]
async fn a_join_survives_the_death_of_a_member_in_on_new_member() {
    let (mut cluster, journal) = Journal::cluster(3, false).await;
    wait_complete(&cluster.member(0).app(), 3).await;
    let reported = (cluster.leader().await + 1) % 3;
    let hook = format!("{} on_new_member", cluster.member(reported).name());
    journal.hold(&hook);
    let joiner = cluster.add_uninitialised().await;
    let (app, name, address) = (joiner.app(), joiner.name().clone(), joiner.address());
    let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
    let join = tokio::spawn(async move { app.join(name, address, token, InitConfig::default()).await });
    journal.wait_for(&hook).await;
    cluster.member_mut(reported).kill();
    join.await.unwrap().unwrap();
    journal.heal();
    cluster.member_mut(reported).start().await;
    for index in 0..4 {
        wait_complete(&cluster.member(index).app(), 4).await;
    }
}
