//! Draws the commands and faults of a round.

use std::mem::take;

use microcluster::Name;
use microcluster_client::Address;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::checks::Members;
use super::site::Site;

#[derive(Debug)]
pub struct Round {
    pub commands: Vec<Command>,
    pub faults: Vec<Fault>,
    /// Whether the faults begin before the commands, so that they interrupt none.
    pub are_faults_early: bool,
    /// Whether the faults last until the commands have returned, however slow the machine is.
    pub are_faults_lasting: bool,
    pub failure_rate: f64,
}

/// A command about one machine, which is sent to the member `through`.
#[derive(Clone, Debug)]
pub struct Command {
    pub machine: usize,
    pub name: Name,
    pub through: usize,
    pub action: Action,
    pub delay_ms: u64,
    /// When the same command is sent again, relative to the first.
    pub repeat_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// By token or by ticket, depending on the machine.
    Join,
    /// With `rejoins`, the machine joins under its old name as soon as the removal returns.
    Remove {
        force: bool,
        rejoins: bool,
    },
    SetRole {
        never_votes: bool,
    },
    Lead,
    Readdress(Address),
    /// Replaces the member's own certificate.
    Renew,
    /// Restores a script that contains this number.
    Restore(u32),
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub machines: Vec<usize>,
    pub delay_ms: u64,
    pub duration_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    Crash,
    Pause,
    Partition,
    /// Two machines lose only their link to each other.
    BrokenLink,
    /// A graceful shutdown.
    Stop,
    /// The member runs a newer version, so it waits for the others. It is then rolled back.
    Upgrade,
}

impl Round {
    /// Whether a member changes its address, for which it is briefly down.
    pub fn has_move(&self) -> bool {
        self.commands.iter().any(|command| matches!(command.action, Action::Readdress(_)))
    }

    pub fn draw(random: &mut StdRng, site: &Site, members: &Members) -> Round {
        let mut voters: Vec<usize> = members.keys().copied().filter(|machine| members[machine].is_voter).collect();
        voters.shuffle(random);
        match voters[..] {
            [leaver, other, _] if site.reconciles && random.random_bool(0.2) => {
                Round::with_bare_quorum(random, members, [leaver, other])
            }
            _ => Round::mixed(random, site, members),
        }
    }

    /// Crashes all members except two voters, and removes the first of those. Independent choices rarely get there.
    fn with_bare_quorum(random: &mut StdRng, members: &Members, voters: [usize; 2]) -> Round {
        let (machine, through) = (voters[0], *voters.choose(random).unwrap());
        let (name, action) =
            (members[&machine].name.clone(), Action::Remove { force: random.random(), rejoins: false });
        let crash =
            |machine: &usize| Fault { kind: FaultKind::Crash, machines: vec![*machine], delay_ms: 0, duration_ms: 1 };
        Round {
            commands: vec![Command { machine, name, through, action, delay_ms: 0, repeat_ms: None }],
            faults: members.keys().filter(|machine| !voters.contains(machine)).map(crash).collect(),
            are_faults_early: true,
            are_faults_lasting: true,
            failure_rate: 0.0,
        }
    }

    fn mixed(random: &mut StdRng, site: &Site, members: &Members) -> Round {
        let mut machines: Vec<usize> = (0..site.size()).collect();
        let mut names: Vec<Name> = (1..=site.size()).map(|number| format!("n{number}").parse().unwrap()).collect();
        names.retain(|name| members.values().all(|member| member.name != *name));
        machines.shuffle(random);
        names.shuffle(random);
        let has_faults = site.reconciles && random.random_bool(0.5);
        let all: Vec<usize> = members.keys().copied().collect();
        let (mut commands, mut staying) = (Vec::<Command>::new(), all.len());
        let (share, spread_ms) = (random.random_range(0.3..1.0), *[1, 100, 600].choose(random).unwrap());
        let (mut may_move, mut may_restore) = (true, true);
        for &machine in &machines {
            if !random.random_bool(share) && members.contains_key(&machine) {
                continue;
            }
            let (name, action) = match (members.get(&machine), random.random_range(0..14)) {
                (None, _) => (names.pop().unwrap(), Action::Join),
                (Some(member), 0) => (member.name.clone(), Action::SetRole { never_votes: !member.never_votes }),
                (Some(member), 1 | 2) => (member.name.clone(), Action::Lead),
                (Some(member), 3) if site.reconciles => (member.name.clone(), Action::Renew),
                (Some(member), 4 | 5) if site.reconciles && !site.has_ticket(machine) && take(&mut may_move) => {
                    (member.name.clone(), Action::Readdress(site.other_address(machine)))
                }
                (Some(member), 6) if take(&mut may_restore) => (member.name.clone(), Action::Restore(random.random())),
                (Some(member), _) => {
                    staying -= 1;
                    let rejoins = !site.has_ticket(machine) && random.random_bool(0.3);
                    (member.name.clone(), Action::Remove { force: random.random_bool(0.4), rejoins })
                }
            };
            let (through, delay_ms) = (*all.choose(random).unwrap(), random.random_range(0..spread_ms));
            let repeat_ms = random.random_bool(0.2).then(|| random.random_range(0..300));
            commands.push(Command { machine, name, through, action, delay_ms, repeat_ms });
        }
        // A daemon that is down while all members that it knows leave needs an operator to name the new ones.
        if has_faults
            && staying == 0
            && let Some(first) = commands.iter().position(|command| matches!(command.action, Action::Remove { .. }))
        {
            commands.remove(first);
        }
        // So does a joiner whose only remaining contact moves.
        commands.retain(|command| staying >= 2 || !matches!(command.action, Action::Readdress(_)));
        for command in &mut commands {
            if let Action::Remove { force, rejoins } = &mut command.action {
                // Forcing out the silent one of two members is a quorum recovery, after which that one needs a reset.
                *force &= staying >= 2;
                // The repetition could remove the next member of that name.
                *rejoins &= command.repeat_ms.is_none();
            }
        }
        let are_faults_early = random.random_bool(0.4);
        machines.shuffle(random);
        if are_faults_early {
            // Such a fault matters only on a member, and only if it outlasts the checks of a removal.
            machines.sort_by_key(|machine| members.contains_key(machine));
        }
        let durations_ms = if are_faults_early { 4000..6000 } else { 100..3000 };
        let kinds = [
            FaultKind::Crash,
            FaultKind::Crash,
            FaultKind::Pause,
            FaultKind::Partition,
            FaultKind::BrokenLink,
            FaultKind::Stop,
            FaultKind::Stop,
            FaultKind::Upgrade,
        ];
        let mut faults = Vec::new();
        for kind in kinds.sample(random, if has_faults { 2 } else { 0 }).copied().collect::<Vec<_>>() {
            // Another member must stay with the old version, because a migration cannot be rolled back.
            let can_wait = staying >= 2 && machines.last().is_some_and(|machine| members.contains_key(machine));
            let kind = if kind == FaultKind::Upgrade && !can_wait { FaultKind::Stop } else { kind };
            // With the extra response time, a paused or partitioned member never counts as down.
            let is_silent = matches!(kind, FaultKind::Pause | FaultKind::Partition);
            let kind = if are_faults_early && is_silent && faults.is_empty() { FaultKind::Crash } else { kind };
            let count = match kind {
                FaultKind::Partition => random.random_range(1..=2),
                FaultKind::BrokenLink => 2,
                _ => 1,
            };
            let (delay_ms, duration_ms) = (random.random_range(0..1000), random.random_range(durations_ms.clone()));
            if faults.is_empty() || count <= machines.len() && random.random_bool(0.4) {
                faults.push(Fault {
                    kind,
                    machines: machines.split_off(machines.len() - count),
                    delay_ms,
                    duration_ms,
                });
            }
        }
        let failure_rate = if site.reconciles && random.random_bool(0.3) { 0.25 } else { 0.0 };
        Round { commands, faults, are_faults_early, are_faults_lasting: false, failure_rate }
    }
}
