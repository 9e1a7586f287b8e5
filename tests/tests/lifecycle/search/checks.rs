//! What must hold after a round.

use std::collections::BTreeMap;

use microcluster::Name;
use microcluster::db::Consistency;
use microcluster::testing::eventually;
use microcluster_client::{DaemonConfigUpdate, Error, Fingerprint, MemberStatus, RegistrationState, Role};

use super::application::{Call, Peer, Peers, peers};
use super::plan::{Action, Round};
use super::site::{Outcome, Site};
use crate::lifecycle::journal::is_uninitialised;

/// The members by machine.
pub type Members = BTreeMap<usize, Member>;

#[derive(Debug)]
pub struct Member {
    pub name: Name,
    pub never_votes: bool,
    pub is_voter: bool,
    incarnation: i64,
    peer: Peer,
    /// The number of the last restore in its replica.
    restore: Option<u32>,
}

/// What a result says about the requested state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Holds,
    DoesNotHold,
    Unknown,
}

/// Waits until no daemon is stuck, the cluster has its voters, and every member's file equals the member list.
pub async fn settle(site: &Site) -> Members {
    let members = eventually("the cluster settles", async || settled(site).await).await;
    // The next round may use the names again.
    let client = site.cluster.member(*members.keys().next().unwrap()).client();
    eventually("the unused tokens are revoked", async || {
        for token in client.tokens().await? {
            client.revoke_token(&token.name).await?;
        }
        Ok::<_, Error>(())
    })
    .await;
    members
}

async fn settled(site: &Site) -> Result<Members, String> {
    let mut names = BTreeMap::new();
    for (machine, daemon) in site.cluster.members().enumerate() {
        match daemon.state().name() {
            Some(name) => drop(names.insert(machine, name)),
            None if is_uninitialised(daemon).await => {}
            None => return Err(format!("machine {machine} is neither a member nor uninitialised")),
        }
    }
    let first = site.cluster.member(*names.keys().next().ok_or("no member is left")?);
    let client = first.client();
    let failed = |e: Error| e.to_string();
    if client.registrations().await.map_err(failed)?.iter().any(|it| it.state == RegistrationState::Approved) {
        return Err("an approved machine has not joined".into());
    }
    // A removal whose caller has crashed may still be queued for the write lock, and this write comes after it.
    first.app().sql("DELETE FROM joins").await.map_err(|e| e.to_string())?;
    let is_idle = async || {
        let reserved = first.app().sql("SELECT 1 FROM core_cluster_settings WHERE name GLOB 'removal_of_*'").await;
        let has_rows =
            reserved.map_err(|e| e.to_string())?.into_iter().any(|it| it.rows.is_some_and(|rows| !rows.is_empty()));
        if has_rows { Err("a removal is in progress".to_owned()) } else { Ok(()) }
    };
    is_idle().await?;
    if site
        .cluster
        .members()
        .any(|daemon| ["post_remove.pending", "server_next.crt"].iter().any(|file| daemon.dir().join(file).exists()))
    {
        return Err("a machine's own post_remove or renewal is not finished".into());
    }
    let listed = client.cluster_members().await.map_err(failed)?;
    let describe = || listed.iter().map(|it| format!("{} {:?} {:?}", it.name, it.role, it.status));
    let wrong = |what: &str| format!("{what}: {:?}; the daemons are {names:?}", describe().collect::<Vec<_>>());
    let mut members = Members::new();
    for (machine, name) in &names {
        let state = site.cluster.member(*machine).state();
        let address = state.address().ok_or("a member is restarting")?;
        let report = listed.iter().find(|it| it.name == *name && it.address == address);
        let report = report.filter(|it| it.status == MemberStatus::Online && it.role != Role::Pending);
        let report = report.ok_or_else(|| wrong("a daemon is not listed as online"))?;
        let (never_votes, is_voter) = (report.never_votes, report.role == Role::Voter);
        let incarnation = site.observer.lock().incarnations[machine];
        let peer =
            Peer { incarnation, address, certificate: Fingerprint::of_pem(&state.server_certificate_pem()).unwrap() };
        let database = state.database().map_err(|e| e.to_string())?;
        let restore = database.query_row_as(Consistency::Linearizable, "SELECT number FROM restores", ()).await;
        let restore = restore.map_err(|e| format!("{name} cannot read: {e}"))?;
        members.insert(*machine, Member { name: name.clone(), never_votes, is_voter, incarnation, peer, restore });
    }
    if listed.len() != members.len() {
        return Err(wrong("a listed member has no daemon"));
    }
    let voters = listed.iter().filter(|it| it.role == Role::Voter).count();
    if voters != members.values().filter(|member| !member.never_votes).count().min(3) {
        return Err(wrong("the number of voters is wrong"));
    }
    check_placement(site, &members).await.map_err(|error| wrong(&error))?;
    for machine in members.keys() {
        let others = members.iter().filter(|(other, _)| *other != machine);
        let expected: Peers = others.map(|(_, other)| (other.name.to_string(), other.peer)).collect();
        let dir = site.cluster.member(*machine).dir();
        if peers(dir) != expected {
            return Err(format!("the file of machine {machine} has {:?} instead of {expected:?}", peers(dir)));
        }
    }
    is_idle().await?;
    Ok(members)
}

/// Gives new members their failure domains, and fails while a swap would place the votes better.
async fn check_placement(site: &Site, members: &Members) -> Result<(), String> {
    for machine in members.keys() {
        let (client, domain) = (site.cluster.member(*machine).client(), site.domains[*machine]);
        if client.daemon_config().await.map_err(|e| e.to_string())?.failure_domain != domain {
            let update = DaemonConfigUpdate { failure_domain: Some(domain), ..Default::default() };
            client.change_daemon_config(&update).await.map_err(|e| e.to_string())?;
            return Err(format!("machine {machine} has just got its failure domain"));
        }
    }
    let domains = |is_voter: bool| {
        let chosen = members.iter().filter(move |(_, member)| member.is_voter == is_voter && !member.never_votes);
        chosen.map(|(machine, _)| site.domains[*machine])
    };
    let grade = |voters: &[u64]| {
        let votes = |domain: u64| voters.iter().filter(|other| domain != 0 && **other == domain).count();
        let without_vote = (1..=3).filter(|domain| votes(*domain) == 0).count();
        (without_vote, (1..=3).map(votes).fold(1, usize::max), std::cmp::Reverse(votes(site.leader_domain)))
    };
    let voters: Vec<u64> = domains(true).collect();
    for (index, domain) in (0..voters.len()).flat_map(|index| domains(false).map(move |domain| (index, domain))) {
        let mut swapped = voters.clone();
        swapped[index] = domain;
        if grade(&swapped) < grade(&voters) {
            return Err(format!("the votes are in the domains {voters:?} instead of {swapped:?}"));
        }
    }
    Ok(())
}

/// Compares the results and the hooks of a round with the members before and after it.
pub fn check_round(site: &Site, round: &Round, outcomes: &[Outcome], before: &Members, after: &Members) {
    let calls = site.observer.lock().calls.clone();
    let stays = |incarnation: i64| after.values().any(|member| member.incarnation == incarnation);
    let is_new = |member: &&Member| before.values().all(|old| old.incarnation != member.incarnation);
    for Outcome { machine, action, .. } in outcomes {
        let holds = match action {
            Action::Join => after.get(machine).filter(is_new).is_some(),
            Action::Remove { .. } => !stays(before[machine].incarnation),
            Action::SetRole { never_votes } => after[machine].never_votes == *never_votes,
            Action::Readdress(address) => after[machine].peer.address == *address,
            Action::Renew => after[machine].peer.certificate != before[machine].peer.certificate,
            Action::Restore(number) => after.values().all(|member| member.restore == Some(*number)),
            // A later command or fault can move the leadership again.
            Action::Lead => continue,
        };
        let same = outcomes.iter().filter(|other| other.machine == *machine && other.action == *action);
        let claims: Vec<Claim> = same.map(claim).collect();
        let is_true =
            if holds { claims.iter().any(|it| *it != Claim::DoesNotHold) } else { !claims.contains(&Claim::Holds) };
        assert!(is_true, "{action:?} of machine {machine} reported {claims:?}, but the members are {after:?}");
    }
    for (machine, member) in before.iter().filter(|(_, member)| !stays(member.incarnation)) {
        let removal = outcomes.iter().find(|outcome| outcome.machine == *machine).map(|outcome| outcome.action);
        let Some(Action::Remove { force, .. }) = removal else {
            panic!("{member:?} has left without a command");
        };
        let has_run = calls.contains(&Call::PreRemove { incarnation: member.incarnation });
        assert!(force || has_run, "{member:?} has left without force and without pre_remove");
        let untrue = Call::PostRemove { incarnation: member.incarnation, force: !force };
        assert!(!calls.contains(&untrue), "{member:?} left with force={force}, but a hook got {untrue:?}");
    }
    let is_interrupted = round.has_move() || !round.faults.is_empty() && !round.are_faults_early;
    for Member { name, incarnation, .. } in after.values().filter(|_| !is_interrupted) {
        let (ran, failed) =
            (Call::PreRemove { incarnation: *incarnation }, Call::PreRemoveFailed { incarnation: *incarnation });
        assert!(!calls.contains(&ran) || calls.contains(&failed), "{name} has run pre_remove, but stays");
    }
    // With faults, a joiner can learn of a later one from the member list instead.
    if round.faults.is_empty() && !round.has_move() {
        let is_notified = |on: &Member, of: &Member| {
            calls.contains(&Call::NewMember { on: on.incarnation, incarnation: of.incarnation })
        };
        for one in after.values().filter(is_new) {
            for other in after.values().filter(|other| other.incarnation != one.incarnation) {
                assert!(
                    is_notified(one, other) || is_notified(other, one),
                    "{one:?} and {other:?} were not told of each other"
                );
            }
        }
    }
}

/// Reads a result as an operator would.
fn claim(outcome: &Outcome) -> Claim {
    let Err(error) = &outcome.result else { return Claim::Holds };
    let says = |text: &str| error.to_string().contains(text);
    match outcome.action {
        _ if error.outcome_unknown() || says("is unknown") => Claim::Unknown,
        // A renewal continues in the background after an error.
        Action::Renew => Claim::Unknown,
        Action::Join if says("already running as the member") => Claim::Holds,
        Action::Remove { .. } if error.code() == Some(404) || says("was removed, but") => Claim::Holds,
        _ => Claim::DoesNotHold,
    }
}
