//! The handbook's tables of the state directory are complete.

use std::fs;

use cluster_tests::TestCluster;
use microcluster_db::internal::support::state_files::ALL;

use crate::book::{doc, read};

/// Whether `name` is the file itself, its prefix, or its name without the extension.
fn names(name: &str, file: &str) -> bool {
    file.strip_prefix(name)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '…']) || name.ends_with(['.', '-']))
}

#[test]
fn each_name_is_in_a_table() {
    let page = read(&doc().join("formats.md"));
    let rows = page.split("\n## ").find(|section| section.starts_with("State directory")).unwrap().lines();
    let paths = rows.filter(|row| row.starts_with('|')).flat_map(|row| row.split('`').skip(1).step_by(2));
    let files: Vec<_> = paths.flat_map(|path| path.split('/')).collect();
    for name in ALL {
        assert!(files.iter().any(|file| names(name, file)), "formats.md lacks {name}");
    }
}

#[tokio::test]
async fn each_file_of_a_member_has_a_name() {
    let mut cluster = TestCluster::start(1).await;
    let member = &mut cluster.members[0];
    assert!(member.stop().await.success());
    for entry in ["", "database", "database/state"].iter().flat_map(|dir| fs::read_dir(member.dir().join(dir)).unwrap())
    {
        let file = entry.unwrap().file_name().into_string().unwrap();
        assert!(ALL.iter().any(|name| names(name, &file)), "state_files lacks {file}");
    }
}
