//! `inventoryctl cluster drain` can be cancelled, and lifts the veto of a member's consoles.

use inventory::product;
use microcluster::axum::http::Method;
use microcluster::client::{Empty, OperationProgress};
use microcluster::testing::{Cluster, eventually};
use tokio::task::spawn_blocking;

use super::add;
use super::programs::run;

#[tokio::test]
async fn a_member_can_be_removed_after_its_drain() {
    let cluster = Cluster::start(2, product).await;
    let client = cluster.member(0).client();
    let ctl = |line: &str| {
        let (dir, line) = (cluster.member(0).dir().to_owned(), line.to_owned());
        spawn_blocking(move || run(&dir, &line.split(' ').collect::<Vec<_>>()))
    };
    for name in ["h1", "h2", "h3"] {
        add(&client, name, "r1", &[]).await.unwrap();
        client.query::<Empty>(Method::PUT, &format!("/1.0/machines/{name}/console"), "n2").await.unwrap();
    }
    for (line, reason) in [("cluster drain n9 --to n1", "no member"), ("cluster drain n2 --to n2", "no other member")] {
        let error = ctl(line).await.unwrap().unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    let slow = ctl("cluster drain n2 --to n1 --pause 1h");
    let first_is_moved = async || {
        let newest = client.operations(None, 1).await.unwrap().operations.remove(0);
        let is_moved = newest.progress == Some(OperationProgress::new("moving consoles", 1, 3));
        is_moved.then_some(newest.id).ok_or(format!("{newest:?}"))
    };
    let id = eventually("the first console is moved", first_is_moved).await;
    ctl(&format!("operations cancel {id}")).await.unwrap().unwrap();
    assert!(slow.await.unwrap().unwrap_err().contains("n2 still serves 2 of its consoles"));
    assert!(ctl("cluster remove n2").await.unwrap().unwrap_err().contains("consoles"));

    assert_eq!(ctl("cluster drain n2 --to n1 --pause 1ms").await.unwrap().unwrap(), "Consoles moved: 2\n");
    ctl("cluster remove n2").await.unwrap().unwrap();
}
