//! When a hook fails, panics or hangs, its operation is undone on every member and can be repeated.

use std::time::Duration;

use cluster_tests::address_free;
use microcluster::Daemon;
use microcluster::testing::Member;
use microcluster_client::{Client, ControlRequest, DaemonConfigUpdate, Error, ServerTrust};

use crate::lifecycle::journal::{Fault, Journal, heartbeat, join, names, token, wait_for_reset, wait_ready};

const FAULTS: [Fault; 2] = [Fault::Error, Fault::Panic];

/// Checks that an operation failed with the status and the text of the failed hook.
fn rejected_by<T: std::fmt::Debug>(result: Result<T, Error>, hook: &str, fault: Fault) {
    let error = result.unwrap_err();
    let (code, message) = (error.code().unwrap(), error.to_string());
    let (expected, words) = match fault {
        Fault::Error => (409, "on purpose"),
        Fault::Panic => (500, "panicked"),
        Fault::Hang | Fault::UnavailableThenHang => (500, "timed out after 2s"),
    };
    assert_eq!(code, expected, "{hook}: {message}");
    assert!(message.contains(hook) && message.contains(words), "{hook}: {message}");
}

async fn bootstrap(member: &Member) -> Result<(), Error> {
    member.client().control(&ControlRequest::bootstrap(member.name().clone(), member.address())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_bootstrap_is_undone() {
    let (mut cluster, journal) = Journal::cluster(0, false).await;
    let n1 = &*cluster.add_uninitialised().await;
    let certificate = || std::fs::read(n1.dir().join("server.crt")).unwrap();
    let before = certificate();
    for hook in ["pre_init", "post_bootstrap"] {
        for fault in FAULTS {
            journal.fault(&format!("n1 {hook}"), fault);
            rejected_by(bootstrap(n1).await, hook, fault);
            wait_for_reset(n1).await;
            journal.heal();
            assert!(hook != "pre_init" || certificate() == before, "a rejected bootstrap has changed the certificate");
        }
    }
    bootstrap(n1).await.unwrap();
    assert_eq!(names(n1).await, ["n1"]);
}

/// After a failed bootstrap the pre-init address is open again. In one round the daemon had closed
/// it for the cluster address, in the other it was open all the time.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_bootstrap_leaves_the_pre_init_address_open() {
    for is_apart in [false, true] {
        let address = address_free();
        let (mut cluster, journal) =
            Journal::cluster_with(0, move |_, builder| builder.pre_init_listen(address.to_string())).await;
        let n1 = &*cluster.add_uninitialised().await;
        let request = ControlRequest::bootstrap(n1.name().clone(), if is_apart { n1.address() } else { address });
        journal.fault("n1 post_bootstrap", Fault::Error);
        rejected_by(n1.client().control(&request).await, "post_bootstrap", Fault::Error);
        wait_for_reset(n1).await;
        journal.heal();
        let own = ServerTrust::pinned_pem(&std::fs::read_to_string(n1.dir().join("server.crt")).unwrap()).unwrap();
        assert!(!Client::tls(address, None, &own).unwrap().status().await.unwrap().ready);
        n1.client().control(&request).await.unwrap();
        assert_eq!(names(n1).await, ["n1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_join_is_undone_on_every_member_and_keeps_its_token() {
    let (mut cluster, journal) = Journal::cluster(2, false).await;
    cluster.add_uninitialised().await;
    let n3 = cluster.member(2);
    let token = token(cluster.member(1), n3).await;
    let calls =
        [("n3", "pre_init"), ("n3", "pre_join"), ("n1", "on_new_member"), ("n2", "on_new_member"), ("n3", "post_join")];
    for (member, hook) in calls {
        for fault in FAULTS {
            journal.fault(&format!("{member} {hook}"), fault);
            let certificate = || std::fs::read(n3.dir().join("server.crt")).unwrap();
            let before = certificate();
            rejected_by(join(n3, &token).await, hook, fault);
            wait_for_reset(n3).await;
            journal.heal();
            assert!(!hook.starts_with("pre_") || certificate() == before, "after {hook}");
            for member in cluster.members().take(2) {
                assert_eq!(names(member).await, ["n1", "n2"], "after {hook} on {}", member.name());
            }
            let tokens = cluster.member(0).client().tokens().await.unwrap();
            assert_eq!(tokens.iter().map(|token| token.name.as_str()).collect::<Vec<_>>(), ["n3"], "after {hook}");
        }
    }
    journal.take();
    join(n3, &token).await.unwrap();
    assert_eq!(names(n3).await, ["n1", "n2", "n3"]);
    assert!(n3.client().tokens().await.unwrap().is_empty(), "the token remains");
}

/// With two voters neither can work without the other, so the joiner cannot simply stop. It must
/// have the leader remove it.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_join_of_the_second_member_is_undone() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.add_uninitialised().await;
    let n2 = cluster.member(1);
    let token = token(cluster.member(0), n2).await;
    for fault in FAULTS {
        journal.fault("n2 post_join", fault);
        rejected_by(join(n2, &token).await, "post_join", fault);
        wait_for_reset(n2).await;
        assert_eq!(names(cluster.member(0)).await, ["n1"]);
        cluster.member(0).app().sql(&format!("CREATE TABLE after_{fault:?} (a)")).await.unwrap();
    }
    journal.wait_for("n1 post_remove force=true").await;
    journal.heal();
    join(n2, &token).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_change_of_the_configuration_is_undone() {
    let (cluster, journal) = Journal::cluster(1, false).await;
    let (client, file) = (cluster.member(0).client(), cluster.member(0).dir().join("daemon.yaml"));
    let change = |domain| DaemonConfigUpdate { failure_domain: Some(domain), ..DaemonConfigUpdate::default() };
    client.change_daemon_config(&change(3)).await.unwrap();
    let stored = std::fs::read_to_string(&file).unwrap();
    for fault in FAULTS {
        journal.fault("n1 on_daemon_config_update", fault);
        rejected_by(client.change_daemon_config(&change(9)).await, "on_daemon_config_update", fault);
        rejected_by(
            client.replace_daemon_config(&DaemonConfigUpdate::default()).await,
            "on_daemon_config_update",
            fault,
        );
        assert_eq!(client.daemon_config().await.unwrap().failure_domain, 3);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), stored);
    }
    journal.heal();
    client.change_daemon_config(&change(9)).await.unwrap();
    assert_eq!(client.daemon_config().await.unwrap().failure_domain, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_pre_remove_stops_a_removal_without_force() {
    let (cluster, journal) = Journal::cluster_with_fixed_leader(3).await;
    let client = cluster.member(0).client();
    for fault in FAULTS {
        journal.fault("n3 pre_remove", fault);
        rejected_by(client.remove_cluster_member(cluster.member(2).name(), false).await, "pre_remove", fault);
        assert_eq!(names(cluster.member(2)).await, ["n1", "n2", "n3"]);
    }
    client.remove_cluster_member(cluster.member(2).name(), true).await.unwrap();
    wait_for_reset(cluster.member(2)).await;
    journal.heal();
    // A failure after the removal is reported and does not undo the removal.
    journal.fault("n1 post_remove", Fault::Error);
    rejected_by(client.remove_cluster_member(cluster.member(1).name(), false).await, "n2 was removed", Fault::Error);
    wait_for_reset(cluster.member(1)).await;
    assert_eq!(names(cluster.member(0)).await, ["n1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_reports_its_failed_hook() {
    let (cluster, journal) = Journal::cluster_with_fixed_leader(1).await;
    journal.record_periodic_hooks();
    for fault in FAULTS {
        journal.fault("n1 on_heartbeat", fault);
        rejected_by(heartbeat(cluster.member(0)).await, "on_heartbeat", fault);
    }
    journal.heal();
    heartbeat(cluster.member(0)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_on_start_ends_the_daemon_and_a_failed_on_stop_does_not() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    let member = cluster.member_mut(0);
    for fault in FAULTS {
        journal.fault("n1 on_stop", fault);
        member.stop().await;
        journal.fault("n1 on_start", fault);
        let daemon = Daemon::builder(member.dir()).hooks(journal.hooks(0)).start().await.unwrap();
        let ended = daemon.wait().await.unwrap_err();
        assert!(std::error::Error::source(&ended).unwrap().to_string().contains("on_start"), "{ended:?}");
        assert_eq!(journal.take(), ["n1 on_stop", "n1 on_start"], "on_stop ran although on_start had failed");
        journal.heal();
        member.start().await;
        wait_ready(member).await;
        journal.take();
    }
}

/// A hook that hangs is interrupted after its timeout, in every operation.
#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_hangs_times_out() {
    // Long enough for the hooks that do not hang, also on a busy machine.
    let (mut cluster, journal) = Journal::cluster_with(0, |_, builder| {
        builder.hook_timeout(Duration::from_secs(2)).drain_timeout(Duration::from_secs(2))
    })
    .await;
    cluster.add_uninitialised().await;
    cluster.add_uninitialised().await;
    let (n1, n2) = (cluster.member(0), cluster.member(1));
    journal.fault("n1 post_bootstrap", Fault::Hang);
    rejected_by(bootstrap(n1).await, "post_bootstrap", Fault::Hang);
    wait_for_reset(n1).await;
    journal.heal();
    bootstrap(n1).await.unwrap();
    let token = token(n1, n2).await;
    for (member, hook) in [("n1", "on_new_member"), ("n2", "post_join")] {
        journal.fault(&format!("{member} {hook}"), Fault::Hang);
        rejected_by(join(n2, &token).await, hook, Fault::Hang);
        wait_for_reset(n2).await;
        journal.heal();
    }
    join(n2, &token).await.unwrap();
    // The timeout also ends a hook that hangs during the stop.
    journal.fault("n1 on_stop", Fault::Hang);
    tokio::time::timeout(Duration::from_secs(30), cluster.member_mut(0).stop()).await.unwrap();
}
