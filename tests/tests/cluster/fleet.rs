//! Provisioning from a machine image: machines register with a ticket, wait for approval, and then join.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_tests::{Daemon, eventually, microctl, reserved_port, status_says, until_held};
use microcluster_client::{Member, RegistrationRecord, RegistrationState, RoleWish, TicketRequest};
use tempfile::TempDir;

/// The first member of a cluster, and the folder with its tickets. Only this member votes, so that machines can be
/// killed at any time.
struct Fleet {
    first: Daemon,
    files: TempDir,
}

impl Fleet {
    /// Begins the cluster as an image does, without `microctl init`.
    async fn start() -> Fleet {
        let (mut first, files) = (Daemon::steppable("c1"), tempfile::tempdir().unwrap());
        let file = files.path().join("bootstrap.yaml");
        fs::write(&file, format!("name: c1\naddress: {}\n", first.address())).unwrap();
        first.arguments(["--voters", "1", "--bootstrap", file.to_str().unwrap()]);
        first.start_again().await;
        let fleet = Fleet { first, files };
        fleet.wait_members(1).await;
        fleet
    }

    /// Writes a new ticket into a file.
    async fn ticket(&self, request: TicketRequest) -> PathBuf {
        let path = self.files.path().join(request.name.as_str());
        let request = request.label("rack".parse().unwrap(), "a1".parse().unwrap());
        let ticket = self.first.client().add_ticket(&request).await.unwrap();
        fs::write(&path, ticket.expose()).unwrap();
        path
    }

    async fn registrations(&self) -> Vec<RegistrationRecord> {
        self.first.client().registrations().await.unwrap()
    }

    /// Waits until so many machines are in this state.
    async fn wait_registered(&self, count: usize, state: RegistrationState) -> Vec<RegistrationRecord> {
        eventually(&format!("{count} machines are {}", state.as_str()), async || {
            let found = self.first.client().registrations().await.map_err(|e| e.to_string())?;
            let is_so = found.len() == count && found.iter().all(|machine| machine.state == state);
            if is_so { Ok(found) } else { Err(format!("{found:?}")) }
        })
        .await
    }

    /// Waits until the cluster has so many members, which have joined.
    async fn wait_members(&self, count: usize) -> Vec<Member> {
        eventually(&format!("there are {count} members"), async || {
            let found = self.first.client().cluster_members().await.map_err(|e| e.to_string())?;
            let has_joined = |member: &Member| member.role != microcluster_client::Role::Pending;
            let is_so = found.len() == count && found.iter().all(has_joined);
            if is_so { Ok(found) } else { Err(format!("{found:?}")) }
        })
        .await
    }

    /// Waits until all joins are complete: no token and no registration is left.
    async fn wait_nothing_left(&self) {
        eventually("the tokens are spent", async || {
            let (tokens, machines) = (self.first.client().tokens().await, self.first.client().registrations().await);
            match (tokens, machines) {
                (Ok(tokens), Ok(machines)) if tokens.is_empty() && machines.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
}

/// A machine whose daemon registers with the ticket in a file.
fn machine(ticket: &Path) -> Daemon {
    let mut machine = Daemon::steppable("machine");
    let port = reserved_port().to_string();
    // The system uses this address towards the other members.
    machine.moved(format!("127.0.0.1:{port}").parse().unwrap());
    machine.arguments(["--register", ticket.to_str().unwrap(), "--register-port", &port]);
    fs::create_dir_all(machine.dir()).unwrap();
    machine
}

#[tokio::test]
async fn machines_join_after_one_approval() {
    let fleet = Fleet::start().await;
    let mut request = TicketRequest::new("rack-a".parse().unwrap()).uses(3).failure_domain(7);
    request.role = Some(RoleWish::NEVER_VOTE);
    let ticket = fleet.ticket(request).await;
    let mut machines: Vec<Daemon> = (0..3).map(|_| machine(&ticket)).collect();
    machines.iter_mut().for_each(Daemon::spawn);
    let waiting = fleet.wait_registered(3, RegistrationState::Waiting).await;
    for machine in &machines {
        assert!(waiting.iter().any(|waits| waits.address == machine.address()), "{waiting:?}");
        machine.is_uninitialised().await.unwrap();
    }
    let rows = fleet.first.sql("SELECT count(*) FROM core_cluster_members").await;
    assert_eq!(rows, [[1]], "a machine that waits is no joiner");
    let shown = microctl(&fleet.first, &["tickets", "list", "--format", "csv"]).await.done();
    assert!(shown.contains("0 of 3,3,by an operator,rack=a1\n"), "{shown}");
    let shown = microctl(&fleet.first, &["tickets", "show", "rack-a", "--format", "csv"]).await.done();
    assert!(shown.contains("failure domain,7"), "{shown}");

    let command = ["cluster", "approve", "--filter", "machine.labels['rack'] == 'a1'"];
    let approved = microctl(&fleet.first, &command).await;
    assert_eq!(approved.stderr.matches("will join as").count(), 3, "{approved:?}");
    assert_eq!(approved.done(), "");
    assert_eq!(fleet.wait_members(4).await.iter().filter(|member| member.never_votes).count(), 3);
    fleet.wait_nothing_left().await;
    let listed = microctl(&fleet.first, &["cluster", "list", "-l", "rack=a1", "--format", "csv"]).await.done();
    assert_eq!(listed.lines().count(), 3, "{listed}");
    eventually("the members have the ticket's domain", async || {
        let found = fleet.first.client().cluster_members_where("member.failure_domain == 7").await.unwrap();
        if found.len() == 3 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

/// The ticket may approve by itself, but not a machine that was removed.
#[tokio::test]
async fn a_removed_machine_waits_for_a_person() {
    let fleet = Fleet::start().await;
    let hour = std::time::Duration::from_hours(1);
    let request = TicketRequest::new("auto".parse().unwrap()).uses(2).expire_after(hour).approve();
    let mut machine = machine(&fleet.ticket(request).await);
    machine.spawn();
    let member = fleet.wait_members(2).await.into_iter().find(|member| member.name != "c1").unwrap();
    fleet.wait_nothing_left().await;
    fleet.first.remove(&member.name).await;
    let waits = fleet.wait_registered(1, RegistrationState::Waiting).await.remove(0);
    assert!(waits.was_removed, "{waits:?}");
    let name = "again".parse().unwrap();
    let approval = microcluster_client::Approval::named(name);
    fleet.first.client().approve(&waits.fingerprint, &approval).await.unwrap();
    let members = fleet.wait_members(2).await;
    assert!(members.iter().any(|member| member.name == "again"), "{members:?}");
}

#[tokio::test]
async fn rejections_say_why() {
    let fleet = Fleet::start().await;
    let ticket = fleet.ticket(TicketRequest::new("rack-a".parse().unwrap())).await;
    let (mut one, mut twin) = (machine(&ticket), machine(&ticket));
    one.spawn();
    let waits = fleet.wait_registered(1, RegistrationState::Waiting).await.remove(0);
    let status = status_says(&one, &format!("awaits approval. Its fingerprint is {}", waits.fingerprint)).await;
    assert!(status.contains("microctl cluster approve") && !status.contains("microctl init"), "{status}");
    let says = async |machine: &Daemon, words: &str| {
        eventually(&format!("the machine says {words:?}"), async || {
            let log = machine.log();
            if log.contains(words) { Ok(()) } else { Err(log) }
        })
        .await;
    };
    // The image was made from a machine that had registered.
    fs::copy(one.dir().join("machine.json"), twin.dir().join("machine.json")).unwrap();
    twin.spawn();
    says(&one, "another machine is registering with the same key").await;
    twin.kill();
    let fingerprint = waits.fingerprint.to_string();
    microctl(&fleet.first, &["cluster", "refuse", &fingerprint[..6]]).await.done();
    says(&one, "this machine was rejected").await;
    status_says(&one, "this machine was rejected").await;
    assert_eq!(microctl(&fleet.first, &["cluster", "waiting", "--format", "csv"]).await.done(), "");
    // Another ticket keeps the key of the tickets, so the machine still gets a response.
    fleet.ticket(TicketRequest::new("rack-b".parse().unwrap())).await;
    microctl(&fleet.first, &["tickets", "revoke", "rack-a"]).await.done();
    says(&one, "unknown ticket").await;
    assert_eq!(fleet.registrations().await, []);
    one.is_uninitialised().await.unwrap();
}

/// `kill -9` of the machine at each step up to its membership. It registers and joins once.
#[tokio::test]
async fn a_machine_killed_at_any_step_joins() {
    let fleet = Fleet::start().await;
    for step in ["machine key made", "waiting", "approved", "presented", "recorded", "token spent"] {
        let ticket = fleet.ticket(TicketRequest::new("rack-a".parse().unwrap()).uses(1)).await;
        let mut machine = machine(&ticket);
        machine.hold_at(step);
        machine.spawn();
        // A whole join lies between the approval and the last step, so the wait needs its full deadline.
        let approval = async {
            approve(&fleet).await;
            std::future::pending::<()>().await;
        };
        assert!(until_held(&[&machine], step, approval).await.is_some(), "{step}");
        machine.kill();
        machine.release();
        machine.spawn();
        approve(&fleet).await;
        check_joined(&fleet, machine, step).await;
    }
}

/// `kill -9` of the leader when it has recorded a registration or an approval, and before it responds.
#[tokio::test]
async fn a_machine_joins_although_the_leader_is_killed() {
    let mut fleet = Fleet::start().await;
    for step in ["machine registered", "machine approved"] {
        let ticket = fleet.ticket(TicketRequest::new("rack-a".parse().unwrap()).uses(1)).await;
        let mut machine = machine(&ticket);
        fleet.first.hold_at(step);
        machine.spawn();
        assert!(until_held(&[&fleet.first], step, approve(&fleet)).await.is_some(), "{step}");
        fleet.first.kill();
        fleet.first.release();
        fleet.first.start_again().await;
        approve(&fleet).await;
        check_joined(&fleet, machine, step).await;
    }
}

/// Approves the machine as soon as it waits. Returns when it is approved, or a member.
async fn approve(fleet: &Fleet) {
    eventually("the machine is approved", async || {
        let client = fleet.first.client();
        let machines = client.registrations().await.map_err(|e| e.to_string())?;
        let Some(machine) = machines.first() else {
            let members = client.cluster_members().await.map_err(|e| e.to_string())?;
            return if members.len() == 2 { Ok(()) } else { Err("no machine has registered".to_owned()) };
        };
        client.approve(&machine.fingerprint, &Default::default()).await.map(drop).map_err(|e| e.to_string())
    })
    .await;
}

/// Checks that the machine is a member with the labels of the ticket, and that nothing else is left. Then removes it.
async fn check_joined(fleet: &Fleet, mut machine: Daemon, step: &str) {
    let members = fleet.wait_members(2).await;
    fleet.wait_nothing_left().await;
    let member = members.iter().find(|member| member.name != "c1").unwrap();
    assert_eq!(member.address, machine.address(), "{step}");
    assert_eq!(member.labels.len(), 1, "{step}: {member:?}");
    let uses = fleet.first.client().tickets().await.unwrap().remove(0);
    assert_eq!((uses.uses, uses.waiting), (1, 0), "{step}");
    machine.kill();
    fleet.first.client().remove_cluster_member(&member.name, true).await.unwrap();
    fleet.first.client().revoke_ticket(&uses.name).await.unwrap();
}

#[tokio::test]
async fn operators_label_members_and_decide_who_votes() {
    let cluster = cluster_tests::TestCluster::start(4).await;
    let first = &cluster.members[0];
    microctl(first, &["cluster", "label", "c2", "rack=a1", "zone=b"]).await.done();
    microctl(first, &["cluster", "label", "c2", "zone="]).await.done();
    let filter =
        "member.status == 'ONLINE' && member.labels['rack'] == 'a1' && member.time_since_heartbeat < duration('6s')";
    let listed = microctl(first, &["cluster", "list", "--filter", filter, "--show-labels", "--format", "csv"]).await;
    let listed = listed.done();
    assert!(listed.starts_with("c2,") && listed.ends_with(",rack=a1\n") && listed.lines().count() == 1, "{listed}");
    let rejected = microctl(first, &["cluster", "list", "--filter", "member.rack == 'a1'"]).await.failed();
    assert!(rejected.contains("labels, never_votes"), "{rejected}");

    let leader = cluster.members[cluster.leader().await].name().to_string();
    microctl(first, &["cluster", "role", &leader, "--never-vote"]).await.done();
    eventually("the leader votes no more", async || {
        let members = first.client().cluster_members().await.map_err(|e| e.to_string())?;
        let role = |member: &Member| member.role == microcluster_client::Role::Voter;
        let (voters, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| role(member));
        let is_so = voters.len() == 3 && others.len() == 1 && others[0].name == *leader;
        is_so.then_some(()).ok_or_else(|| format!("{members:?}"))
    })
    .await;
    let others: Vec<_> = cluster.members.iter().filter(|member| member.name() != leader.as_str()).collect();
    for member in &others[1..] {
        microctl(first, &["cluster", "role", member.name().as_str(), "--never-vote"]).await.done();
    }
    let rejected = microctl(first, &["cluster", "role", others[0].name().as_str(), "--never-vote"]).await.failed();
    assert!(rejected.contains("the only member that may vote"), "{rejected}");
}
