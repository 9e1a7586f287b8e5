//! The phase of a node, which says what kinds of the application's background work may run.
//!
//! The daemon sets it: `daemon/phases.rs` advances it, a change of the lifecycle or a shutdown drains it, and the
//! runner of `pre_remove` holds it. The loops of the background work only wait for it. `doc/hooks.md` has the
//! table of events.
//!
//! A failed removal releases a held node. A restart does not, because the cluster stores the removal. After a move or a
//! rebuild, the phases begin again, without `on_start`.

use std::ops::RangeInclusive;

use tokio::sync::watch;

/// The phases in their order. A node only moves forward, except that a failed removal returns it to `Running`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The daemon is not a member yet, or has not caught up. Nothing runs.
    #[default]
    Closed,
    /// The member has started without a quorum. Caches that allow stale values load.
    Isolated,
    /// The member has caught up, and is in its own trust store. All caches load.
    Readable,
    /// `on_start` has returned. Everything runs.
    Running,
    /// `pre_remove` is running. A member job starts only for a `wait_for_job` on this member.
    PreRemove,
    /// The member is being removed. No member job starts.
    Held,
    /// The member stops, moves, leaves or is rebuilt. Nothing starts, and all runs are cancelled.
    Draining,
}

/// The current phase of one node.
#[derive(Default)]
pub(crate) struct NodePhase(watch::Sender<PhaseInputs>);

/// The values that determine the phase.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct PhaseInputs {
    /// The phase without a removal.
    reached: Phase,
    is_held: bool,
    /// The calls of `pre_remove` that are due or running.
    hooks_due: u32,
    hooks_ended: u64,
    is_hook_running: bool,
}

/// Holds a node for one call of `pre_remove`. Afterwards it stays held until the removal is known to have failed.
pub(crate) struct Hold<'a> {
    phase: &'a NodePhase,
    has_entered: bool,
}

/// Reports the changes of a node's phase after its creation, including those that were undone again.
pub(crate) struct PhaseChanges(watch::Receiver<PhaseInputs>);

impl NodePhase {
    pub fn get(&self) -> Phase {
        self.0.borrow().phase()
    }

    /// Waits for one of `phases`. Returns false if the node is draining instead.
    pub async fn wait_for(&self, phases: RangeInclusive<Phase>) -> bool {
        let is_over = |inputs: &PhaseInputs| inputs.phase() == Phase::Draining || phases.contains(&inputs.phase());
        self.0.subscribe().wait_for(is_over).await.is_ok_and(|inputs| inputs.phase() != Phase::Draining)
    }

    pub async fn draining(&self) {
        self.wait_for(Phase::Draining..=Phase::Draining).await;
    }

    pub fn changes(&self) -> PhaseChanges {
        PhaseChanges(self.0.subscribe())
    }

    /// Moves forward to `phase`, unless the node is there or further.
    pub fn advance(&self, phase: Phase) {
        self.update(|inputs| inputs.reached = inputs.reached.max(phase));
    }

    /// Holds the node, because `pre_remove` is due.
    pub fn hold(&self) -> Hold<'_> {
        self.update(|inputs| {
            inputs.is_held = true;
            inputs.hooks_due += 1;
        });
        Hold { phase: self, has_entered: false }
    }

    /// Holds or releases the node, according to the stored state of its removal. `is_being_removed` reads that state,
    /// and is told whether the node is held.
    pub async fn follow_removal<E, R>(&self, is_being_removed: impl FnOnce(bool) -> R) -> Result<(), E>
    where
        R: Future<Output = Result<bool, E>>,
    {
        let before = *self.0.borrow();
        let is_being_removed = is_being_removed(before.is_held).await?;
        self.update(|inputs| {
            let has_had_hook = inputs.hooks_due > 0 || inputs.hooks_ended != before.hooks_ended;
            inputs.is_held = is_being_removed || has_had_hook;
        });
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut PhaseInputs)) {
        self.0.send_if_modified(|inputs| {
            let before = *inputs;
            change(inputs);
            *inputs != before
        });
    }
}

impl PhaseInputs {
    fn phase(&self) -> Phase {
        match self.reached {
            Phase::Running if self.is_hook_running => Phase::PreRemove,
            Phase::Running if self.is_held => Phase::Held,
            reached => reached,
        }
    }
}

impl Hold<'_> {
    /// Notes that the hook starts.
    pub fn enter_hook(&mut self) {
        self.has_entered = true;
        self.phase.update(|inputs| inputs.is_hook_running = true);
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.phase.update(|inputs| {
            inputs.hooks_due -= 1;
            inputs.hooks_ended += 1;
            inputs.is_hook_running &= !self.has_entered;
        });
    }
}

impl PhaseChanges {
    /// Cancel safe.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
