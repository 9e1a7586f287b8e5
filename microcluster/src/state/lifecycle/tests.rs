//! Every state with every event, without daemons or real time.

use std::collections::BTreeMap;

use futures_util::FutureExt;

use super::Lifecycle::{self, *};
use super::{LifecycleError, Need};
use crate::daemon::turn::Halt;
use crate::db::Level;
use crate::membership::local::dns::Advertised;
use crate::membership::upgrade::{Replica, TooOld};
use crate::state::{InitRequest, Order, Reaction, State};
use crate::tasks::blocking;

const STATES: [Lifecycle; 12] = [
    Starting,
    Uninitialised,
    Bootstrapping,
    Restoring,
    Joining,
    Member,
    Moving,
    Recovering,
    Rebuilding,
    Resetting,
    LeftBehind,
    Stopped,
];

/// The order with which a change of the lifecycle ends after its blocking work has panicked.
async fn panic_order() -> Order {
    let lost = blocking::<()>("recovery", || panic!("on purpose")).await.unwrap_err();
    let Halt::Fatal(fatal) = Halt::from(lost) else { panic!("a panic must be fatal") };
    Order::Fail(fatal)
}

/// The events in the order of the table's columns.
async fn events() -> [Order; 11] {
    let address = "127.0.0.1:9001".parse().unwrap();
    let request = InitRequest {
        name: "c1".parse().unwrap(),
        address,
        host: None,
        config: Default::default(),
        token: None,
        certificate_names: Vec::new(),
        has_built_in_ca: false,
        cluster_name: None,
        owner: None,
        failure_domain: None,
        role: None,
        is_unattended: false,
    };
    let too_old = |is_left_behind| TooOld { daemon: Level::default(), cluster: Level::default(), is_left_behind };
    [
        Order::Initialise(Box::new(request), None),
        Order::SetServers(BTreeMap::new()),
        Order::Reset { force: false },
        Order::Leave(1),
        Order::Move(Advertised { address, host: None }),
        Order::ContinueWithout(2),
        Order::Rebuild("corrupt".to_owned()),
        Order::StayBehind(too_old(true)),
        Order::StayBehind(too_old(false)),
        Order::DatabaseStopped("no disk".to_owned()),
        panic_order().await,
    ]
}

#[tokio::test]
async fn each_state_accepts_rejects_or_exits_on_each_event() {
    let starting = "Database is still starting";
    // `+` accepts the event, `-` rejects it with the message, and `x` exits.
    let table = [
        (Starting, "-- ----- xx xx", starting),
        (Uninitialised, "++ ----- xx xx", microcluster_client::NOT_INITIALIZED),
        (Bootstrapping, "-- ----- xx xx", starting),
        (Restoring, "-- ----- xx xx", starting),
        (Joining, "-- ----- xx xx", starting),
        (Member, "-- +++++ +x xx", starting),
        (Moving, "-- ----- xx xx", starting),
        (Recovering, "-- ----- xx xx", starting),
        (Rebuilding, "-- ----- xx -x", starting),
        (Resetting, "-- ----- xx xx", "Database is offline"),
        (LeftBehind, "-- ----- xx xx", "Database is waiting for an upgrade"),
        (Stopped, "-- ----- xx xx", "Daemon is shutting down"),
    ];
    assert_eq!(table.map(|(state, ..)| state), STATES);
    for (state, expected, message) in table {
        let reactions = events().await.map(|event| match event.reaction(state) {
            Reaction::Accept(_) => '+',
            Reaction::Reject(reason) => {
                assert!(reason.to_string().starts_with(message), "{state:?}: {reason}");
                '-'
            }
            Reaction::Exit(_) => 'x',
        });
        assert_eq!(String::from_iter(reactions), expected.replace(' ', ""), "{state:?}");
    }
}

#[test]
fn each_state_can_be_reached_and_can_stop() {
    let mut reached = vec![Starting];
    while let Some(next) =
        STATES.into_iter().find(|next| !reached.contains(next) && reached.iter().any(|from| from.may_become(*next)))
    {
        reached.push(next);
    }
    assert_eq!(reached.len(), STATES.len(), "{reached:?}");
    for state in STATES {
        assert!(state.may_become(Stopped) && !state.may_become(Starting), "{state:?}");
        assert_eq!(Stopped.may_become(state), state == Stopped, "{state:?}");
    }
}

/// A member has to forget its cluster before it can get another one, and a rebuild has to join.
#[test]
fn no_transition_skips_a_change() {
    let predecessors = |next| STATES.into_iter().filter(|state| state.may_become(next)).collect::<Vec<_>>();
    assert_eq!(predecessors(Uninitialised), [Starting, Bootstrapping, Restoring, Joining, Rebuilding, Resetting]);
    assert_eq!(predecessors(Member), [Starting, Bootstrapping, Restoring, Joining, Moving, Recovering]);
    assert_eq!(predecessors(Joining), [Starting, Uninitialised, Rebuilding]);
}

#[test]
fn only_a_member_serves_clients_and_a_corrupt_one_still_votes() {
    let allowing = |need| STATES.into_iter().filter(|state| state.allows(need).is_ok()).collect::<Vec<_>>();
    assert_eq!(allowing(Need::Nothing), STATES);
    assert_eq!(allowing(Need::NoCluster), [Uninitialised]);
    assert_eq!(allowing(Need::NoChange), [Uninitialised, Member]);
    assert_eq!(allowing(Need::Member(Replica::Open)), [Member]);
    assert_eq!(allowing(Need::Node(Replica::Open)), [Restoring, Joining, Member, Moving, Rebuilding]);
}

#[tokio::test]
async fn a_transition_outside_the_table_is_fatal_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::for_test(dir.path());
    state.advance(Uninitialised).unwrap();
    let fatal = state.advance(Member).unwrap_err().to_string();
    assert!(fatal.contains("from Uninitialised to Member"), "{fatal}");
    assert_eq!(state.member().err(), Some(LifecycleError::Uninitialised));
}

#[tokio::test]
async fn a_wait_ends_exactly_when_the_check_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::for_test(dir.path());
    let needs = [Need::Started, Need::BootstrapAttempt, Need::NoCluster, Need::NoChange];
    let met = || {
        let checks = needs.map(|need| state.check(need).is_ok());
        assert_eq!(needs.map(|need| state.wait_for(need).now_or_never().is_some()), checks);
        checks
    };
    state.set_awaits_bootstrap(true);
    assert_eq!(met(), [false; 4]);
    state.advance(Uninitialised).unwrap();
    assert_eq!(met(), [false, false, true, true]);
    state.set_started();
    state.advance(Bootstrapping).unwrap();
    assert_eq!(met(), [true, false, false, false]);
    state.advance(Member).unwrap();
    assert_eq!(met(), [true, true, false, true]);
}
