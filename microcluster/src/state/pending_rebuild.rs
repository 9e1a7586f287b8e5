//! Why this member waits to be rebuilt. It has no usable database meanwhile, so `status` finds the reason only here.

use microcluster_client::{Name, StepProgress};
use parking_lot::Mutex;

use super::State;

/// The member's name and the damage, until the cluster has agreed to the rebuild.
#[derive(Debug, Default)]
pub(crate) struct PendingRebuild(Mutex<Option<(Name, String)>>);

impl State {
    pub(crate) fn set_pending_rebuild(&self, rebuild: Option<(Name, String)>) {
        if let Some(pending) = self.shared::<PendingRebuild>() {
            *pending.0.lock() = rebuild;
        }
    }

    pub(crate) fn pending_rebuild(&self) -> Option<StepProgress> {
        let (name, damage) = self.shared::<PendingRebuild>()?.0.lock().clone()?;
        let mut step = StepProgress::default();
        (step.member, step.action, step.damage) = (name.to_string(), "waiting to be rebuilt".to_owned(), Some(damage));
        Some(step)
    }
}
