//! `core_machines`: the rows of a machine through all membership changes, and the veto of its removal.

mod constraints;
mod migrations;
mod storage_manager;

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::Error;

use super::journal::{Journal, microctl_at};

const STATES: &str = "SELECT name || '=' || state FROM core_machines ORDER BY name";

/// Starts a cluster in which only n1 votes.
async fn start(size: usize, schema: &[&str]) -> (Cluster, Journal) {
    let schema: Vec<String> = schema.iter().map(|migration| (*migration).to_owned()).collect();
    Journal::cluster_with(size, move |_, builder| builder.voters(1).schema(schema.clone())).await
}

async fn execute(member: &Member, sql: &str) {
    member.app().sql(sql).await.unwrap();
}

/// The rows of a query for one text, joined by spaces.
async fn texts(member: &Member, sql: &str) -> String {
    let database = member.state().database().unwrap();
    database.query_as::<String>(Consistency::Linearizable, sql, ()).await.unwrap().join(" ")
}

async fn wait_for_texts(member: &Member, sql: &str, expected: &str) {
    eventually(expected, async || {
        let found = texts(member, sql).await;
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn backup(member: &Member) -> Vec<u8> {
    let path = member.dir().join("backup.tar.gz");
    microctl_at(member.dir(), &["backup", path.to_str().unwrap()]).await.done();
    std::fs::read(path).unwrap()
}

async fn bootstrap_from(member: &Member, file: &[u8]) {
    let (path, address) = (member.dir().join("source"), member.address().to_string());
    std::fs::write(&path, file).unwrap();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", path.to_str().unwrap()];
    microctl_at(member.dir(), &init).await.done();
}

#[track_caller]
fn assert_conflict(result: Result<(), Error>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.code() == Some(409) && error.to_string().contains(reason), "{error}");
}
