//! A tracked request reports its progress, and its caller or an admin can ask it to stop.

use microcluster_client::{OperationProgress, OperationRecord, OperationState};
use tokio::sync::mpsc;

use super::*;

pub(super) fn with_routes(resources: Resources) -> Resources {
    resources
        .endpoint(Endpoint::new("wipe").post(action(wipe).proxy_target().exclusive("disk")))
        .endpoint(Endpoint::new("transaction").post(action(report_in_transaction).tracked()))
        .endpoint(Endpoint::new("count").post(action(count_up).tracked()))
        .endpoint(Endpoint::new("untracked-count").post(count_up))
}

/// Works until it is cancelled, and then undoes its work, which needs a write.
async fn wipe(state: State, Shared(workshop): Shared<Workshop>, Json(step): Json<String>) -> Result<Response> {
    state.progress(&step, 3, 10);
    workshop.starts.send_modify(|starts| *starts += 1);
    state.cancelled().await;
    workshop.is_held.subscribe().wait_for(|is_held| !is_held).await.unwrap();
    let written = state.database()?.execute(INSERT, [None::<i64>]).await;
    workshop.writes.lock().unwrap().push(written.is_ok());
    state.progress("undoing", 3, 3);
    Err(Error::conflict("the wipe was cancelled"))
}

/// Reports often. Its task outlives it, and records whether it is cancelled by the time that it is released.
async fn count_up(state: State, Shared(workshop): Shared<Workshop>) -> Response {
    for done in 1..=200 {
        state.progress(&"é".repeat(500), done, 200);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::spawn(async move {
        workshop.is_held.subscribe().wait_for(|is_held| !is_held).await.unwrap();
        state.progress("too late", 0, 0);
        workshop.writes.lock().unwrap().push(!state.cancellation().is_cancelled());
    });
    Response::empty()
}

/// Idles for longer than a transaction may while another write waits.
async fn report_in_transaction(state: State) -> Result<Response> {
    let tx = state.database()?.begin().await?;
    tx.execute(INSERT, [None::<i64>]).await?;
    state.progress("waiting", 0, 0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    tx.commit().await?;
    Ok(Response::empty())
}

async fn record(client: &Client, key: &str) -> OperationRecord {
    client.operations(Some(key), 1).await.unwrap().operations.remove(0)
}

/// Starts a wipe, and returns its call and the first record with progress that the call has received.
async fn start_wipe(
    client: &Client,
    key: &str,
    step: &str,
) -> (JoinHandle<Result<(), client::Error>>, OperationRecord) {
    let (sender, mut records) = mpsc::unbounded_channel();
    let request = client.once().key(key).deadline(cluster_tests::DEADLINE).on_progress(move |record| {
        if record.progress.is_some() {
            sender.send(record.clone()).ok();
        }
    });
    let call = tokio::spawn(request.query(Method::POST, "/1.0/wipe", step.to_owned()));
    (call, records.recv().await.expect("the call reports progress before it returns"))
}

#[tokio::test]
async fn a_caller_sees_the_progress_and_cancels_through_another_member() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let (alice, bob) = (user(cluster.member(0), "alice").await, user(cluster.member(0), "bob").await);
    workshop.hold(true);
    let (call, running) = start_wipe(&alice.on_member("n2".parse().unwrap()), "\"a\"", "wiping").await;
    assert_eq!((running.member.as_str(), running.cancel_requested_at), ("n2", None));
    assert_eq!(running.progress, Some(OperationProgress::new("wiping", 3, 10)));

    assert_fails(bob.cancel_operation(running.id).await, 404, "no operation has the ID");
    assert_eq!(record(&alice, "a").await.cancel_requested_at, None);
    let cancelled = alice.cancel_operation(running.id).await.unwrap();
    assert!(cancelled.state == OperationState::Running && cancelled.cancel_requested_at.is_some());
    assert_eq!(cluster.member(1).client().cancel_operation(running.id).await.unwrap(), cancelled);
    assert_fails(post(&bob, "wipe", "b", "x").await, 409, "the lock \"disk\"");

    workshop.hold(false);
    assert_fails(call.await.unwrap(), 409, "the wipe was cancelled");
    assert_eq!(*workshop.writes.lock().unwrap(), [true]);
    let finished = record(&alice, "a").await;
    assert_eq!((finished.status, finished.progress), (Some(409), Some(OperationProgress::new("undoing", 3, 3))));
    assert_fails(alice.cancel_operation(running.id).await, 409, "no longer running");
}

#[tokio::test]
async fn an_admin_follows_its_own_request_although_another_caller_has_the_same_key() {
    let (cluster, workshop) = start(1, |builder| builder).await;
    let (alice, admin) = (user(cluster.member(0), "alice").await, cluster.member(0).client());
    workshop.hold(true);
    let _own = spawn(admin.clone(), ["tracked", "a", "x"]);
    workshop.started(1).await;
    let _other = start_wipe(&alice, "a", "wiping").await;
    let (sender, mut records) = mpsc::unbounded_channel();
    let repetition = admin.once().key("a").on_progress(move |record| drop(sender.send(record.request.clone())));
    let _repetition = tokio::spawn(repetition.query::<Value>(Method::POST, "/1.0/tracked", "x"));
    assert_eq!(records.recv().await.unwrap(), "POST /1.0/tracked");
}

#[tokio::test]
async fn an_abandoned_handler_is_asked_to_stop_and_a_crash_keeps_the_last_progress() {
    let (mut cluster, workshop) = start(1, |builder| builder).await;
    let admin = cluster.member(0).client();
    let (call, running) = start_wipe(&admin, "a", "wiping").await;
    admin.abandon_operation(running.id).await.unwrap();
    assert_outcome(call.await.unwrap(), 500, Outcome::Interrupted, "abandoned");
    assert_eq!(*workshop.writes.lock().unwrap(), [false]);

    workshop.hold(true);
    let (call, running) = start_wipe(&admin, "b", "copying").await;
    cluster.member_mut(0).kill();
    cluster.member_mut(0).start().await;
    assert_outcome(call.await.unwrap(), 500, Outcome::Interrupted, "restarted");
    assert_eq!(record(&admin, "b").await.progress, running.progress);
}

#[tokio::test]
async fn a_restore_in_place_keeps_the_progress_and_the_cancellation_working() {
    let (cluster, _) = start(1, |builder| builder).await;
    let admin = cluster.member(0).client();
    let backup = backup(&admin).await;
    let (call, running) = start_wipe(&admin, "a", "wiping").await;
    admin.restore(backup, false).await.unwrap();
    assert_eq!(admin.cancel_operation(running.id).await.unwrap().progress, running.progress);
    assert_fails(call.await.unwrap(), 409, "the wipe was cancelled");
}

#[tokio::test]
async fn a_report_does_not_abort_the_transaction_of_its_handler() {
    let (cluster, _) = start(1, |builder| builder).await;
    post(&cluster.member(0).client(), "transaction", "a", "").await.unwrap();
    assert_eq!(count(cluster.member(0), "items").await, 1);
}

#[tokio::test]
async fn frequent_reports_cost_few_writes_and_none_after_the_handler() {
    let (cluster, workshop) = start(1, |builder| builder.heartbeat_interval(cluster_tests::DEADLINE)).await;
    let (admin, database) = (cluster.member(0).client(), cluster.member(0).state().database().unwrap());
    workshop.hold(true);
    let (index, started_at) = (database.seen_index(), std::time::Instant::now());
    post(&admin, "count", "a", "").await.unwrap();
    admin.query::<Value>(Method::POST, "/1.0/untracked-count", ()).await.unwrap();
    // A new leader writes a few entries of its own.
    assert!(database.seen_index() - index < 20 + started_at.elapsed().as_secs());
    workshop.hold(false);
    let writes = || workshop.writes.lock().unwrap().clone();
    eventually("the tasks finish", async || (writes().len() == 2).then_some(()).ok_or(writes().len())).await;
    assert_eq!(writes(), [true; 2], "a handler that returns does not cancel its tasks");
    assert_eq!(record(&admin, "a").await.progress, Some(OperationProgress::new("é".repeat(100), 200, 200)));
}
