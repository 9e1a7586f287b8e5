//! What the clients have seen, and the check that it is strictly serializable.
//!
//! Every write appends its id to a journal, and mixes it into one register. So the final journal names the serial
//! order, and the register identifies the prefix of it that a transaction has read.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::clients::Kind;
use super::steps::Step;
use crate::NodeId;
use crate::tests::virtual_time;

pub(super) const MODULUS: i64 = 1_000_000_007;
pub(super) const FACTOR: i64 = 48_271;

/// The database after `position` writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Seen {
    pub position: i64,
    pub register: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Effect {
    Committed,
    None,
    Unknown,
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Call {
    pub member: NodeId,
    pub kind: Kind,
    pub seen: Option<Seen>,
    pub effect: Effect,
    pub steps: Vec<Step>,
    /// The steps ran in a closure whose result has not reached the client.
    pub are_steps_held_back: bool,
    pub was_parked: bool,
    /// The places of the call and its response in the order of all such events.
    pub began: usize,
    pub ended: Option<usize>,
    at: Duration,
}

/// The calls, whose index is their id.
#[derive(Default)]
pub(super) struct History(Mutex<(Vec<Call>, usize)>);

impl Seen {
    /// The register after the write `id`.
    pub fn mix(self, id: i64) -> i64 {
        (self.register * FACTOR + id + 1) % MODULUS
    }
}

impl History {
    pub fn begin(&self, member: NodeId, kind: Kind) -> i64 {
        let (calls, events) = &mut *self.0.lock();
        *events += 1;
        let at = virtual_time::started().map(|started| started.elapsed()).unwrap_or_default();
        let (seen, steps, are_steps_held_back, was_parked, ended) = Default::default();
        let (effect, began) = (Effect::Unknown, *events);
        calls.push(Call { member, kind, seen, effect, steps, are_steps_held_back, was_parked, began, ended, at });
        calls.len() as i64 - 1
    }

    pub fn end(&self, id: i64, seen: Option<Seen>, effect: Effect) {
        let (calls, events) = &mut *self.0.lock();
        *events += 1;
        let call = &mut calls[id as usize];
        (call.seen, call.effect, call.ended) = (seen, effect, Some(*events));
    }

    pub fn add_step(&self, id: i64, step: Step) {
        self.0.lock().0[id as usize].steps.push(step);
    }

    pub fn note_committed(&self, id: i64, writes: usize) {
        self.0.lock().0[id as usize].steps.last_mut().unwrap().committed = Some(writes);
    }

    pub fn forget_steps(&self, id: i64) {
        self.0.lock().0[id as usize].steps.clear();
    }

    pub fn hold_back_steps(&self, id: i64, are_held_back: bool) {
        self.0.lock().0[id as usize].are_steps_held_back = are_held_back;
    }

    pub fn note_parked(&self, id: i64) {
        self.0.lock().0[id as usize].was_parked = true;
    }

    pub fn calls(&self) -> Vec<Call> {
        self.0.lock().0.clone()
    }

    /// Checks the calls against the final journal and register.
    pub fn check(&self, journal: &[i64], register: i64) -> Result<(), String> {
        let calls = self.calls();
        let (mut states, mut positions) = (vec![Seen { position: 0, register: 0 }], BTreeMap::new());
        for &id in journal {
            let before = states[states.len() - 1];
            if positions.insert(id, before.position).is_some() {
                return Err(format!("a write was applied twice: {:?}", calls[id as usize]));
            }
            states.push(Seen { position: before.position + 1, register: before.mix(id) });
        }
        // For each response: the position that no later call may fall behind.
        let mut responses = BTreeMap::new();
        let mut starts = Vec::new();
        for (id, call) in (0..).zip(&calls) {
            let written_at = positions.get(&id).copied();
            match (call.effect, written_at) {
                (Effect::Committed, None) => return Err(format!("an acknowledged write was lost: {call:?}")),
                (Effect::None, Some(_)) => return Err(format!("a rejected write took effect: {call:?}")),
                _ => {}
            }
            if let Some(seen) = call.seen {
                if states.get(seen.position as usize) != Some(&seen) {
                    return Err(format!("a client saw a state that was never committed: {call:?}"));
                }
                if written_at.is_some_and(|position| position != seen.position) {
                    return Err(format!("a transaction committed after {written_at:?} writes: {call:?}"));
                }
            }
            let Some(position) = written_at.or(call.seen.map(|seen| seen.position)) else { continue };
            if call.kind != Kind::LocalRead {
                starts.push((call, position));
            }
            if let Some(ended) = call.ended.filter(|_| call.seen.is_some() || call.effect == Effect::Committed) {
                responses.insert(ended, (position + i64::from(call.effect == Effect::Committed), call));
            }
        }
        let (mut responses, mut latest) = (responses.into_iter().peekable(), None);
        for (call, position) in starts {
            while let Some((_, response)) = responses.next_if(|(ended, _)| *ended < call.began) {
                latest = latest.filter(|(known, _)| *known >= response.0).or(Some(response));
            }
            if let Some((_, earlier)) = latest.filter(|(known, _)| *known > position) {
                return Err(format!("a call missed what had happened before it began: {call:?} after {earlier:?}"));
            }
        }
        match states[states.len() - 1].register == register {
            true => Ok(()),
            false => Err("the register does not follow from the journal: an update was lost".to_owned()),
        }
    }
}

#[test]
fn each_kind_of_violation_is_found() {
    let empty = Seen { position: 0, register: 0 };
    let first = Seen { position: 1, register: empty.mix(0) };
    let check = |effect, seen, journal: &[i64], register| {
        let history = History::default();
        history.end(history.begin(1, Kind::Plain), Some(empty), effect);
        history.end(history.begin(2, Kind::Read), Some(seen), Effect::None);
        history.check(journal, register).err().unwrap_or_default()
    };
    assert_eq!(check(Effect::Committed, first, &[0], first.register), "");
    assert_eq!(check(Effect::Unknown, empty, &[0], first.register), "");
    assert!(check(Effect::Committed, empty, &[], 0).contains("lost"));
    assert!(check(Effect::None, first, &[0], first.register).contains("rejected"));
    assert!(check(Effect::Committed, first, &[0, 0], 0).contains("twice"));
    assert!(check(Effect::Unknown, first, &[], 0).contains("never committed"));
    assert!(check(Effect::Committed, empty, &[0], first.register).contains("missed"));
    assert!(check(Effect::Committed, first, &[0], 7).contains("register"));
}
