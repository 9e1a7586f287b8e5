//! A recovery from quorum loss, as the handbook describes it.

use microcluster::testing::eventually;
use microcluster_client::{ResetRequest, Role};
use rand::RngExt;
use rand::rngs::StdRng;

use super::checks::{self, Members};
use super::site::Site;
use crate::lifecycle::journal::names;

/// Kills all members, recovers the cluster on some of them, and removes the others. Returns the survivors.
pub async fn run(site: &mut Site, members: &Members, random: &mut StdRng) -> Members {
    let voter = *members.iter().find(|(_, member)| !member.never_votes).unwrap().0;
    let (survivors, lost): (Vec<usize>, Vec<usize>) =
        members.keys().partition(|machine| **machine == voter || random.random_bool(0.6));
    println!("Recovery on {survivors:?}, without {lost:?}");
    let cluster = &mut site.cluster;
    members.keys().for_each(|machine| cluster.member_mut(*machine).kill());
    let mut logs = Vec::new();
    for machine in &survivors {
        let app = cluster.member(*machine).app();
        logs.push((eventually("the directory is free", async || app.prepare_recovery().await).await, *machine));
    }
    let (prepared, newest) = logs.into_iter().max_by_key(|(prepared, _)| prepared.log()).unwrap();
    let mut list = prepared.members().to_vec();
    for listed in &mut list {
        let is_lost = lost.iter().any(|machine| members[machine].name == listed.name);
        listed.role = if is_lost { Role::Spare } else { Role::Voter };
    }
    let archive = prepared.commit(list).await.unwrap().archive;
    for machine in survivors.iter().filter(|machine| **machine != newest) {
        std::fs::copy(&archive, cluster.member(*machine).dir().join(archive.file_name().unwrap())).unwrap();
    }
    std::fs::remove_file(archive).unwrap();
    for machine in &survivors {
        cluster.member_mut(*machine).start().await;
    }
    for machine in &survivors {
        names(cluster.member(*machine)).await;
    }
    for machine in lost {
        cluster.member(voter).app().remove_member(&members[&machine].name, true).await.unwrap();
        let app = cluster.member(machine).app();
        eventually("the directory is free", async || app.reset(ResetRequest::default()).await).await;
        cluster.member_mut(machine).start().await;
    }
    let after = checks::settle(site).await;
    assert!(after.keys().eq(&survivors), "the members after the recovery are {after:?}");
    after
}
