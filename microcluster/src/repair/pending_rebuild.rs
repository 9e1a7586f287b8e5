//! Why this member waits to be rebuilt, and how often it has been. It may have no usable database meanwhile, so
//! `status` finds the reason only here.

use microcluster_client::{Name, StepProgress};
use parking_lot::Mutex;

use crate::error::Chain;
use crate::state::State;
use crate::state_dir::{MODE_PUBLIC, StateDir, read_file, write_file};
use crate::tasks::blocking;

#[derive(Debug, Default)]
pub(crate) struct PendingRebuild {
    /// The member's name and the reason, from when it stops serving until it joins again.
    reason: Mutex<Option<(Name, String)>>,
    /// Why the rebuild cannot start or continue.
    obstacle: Mutex<Option<String>>,
}

impl PendingRebuild {
    /// How a member reports that it waits for its rebuild.
    pub fn step(name: &Name, reason: String) -> StepProgress {
        let mut step = StepProgress::default();
        step.member = name.to_string();
        step.action = "waiting to be rebuilt".to_owned();
        step.damage = Some(reason);
        step
    }
}

impl State {
    pub(crate) fn set_pending_rebuild(&self, rebuild: Option<(Name, String)>) {
        self.set_rebuild_obstacle(None);
        *self.components().pending_rebuild.reason.lock() = rebuild;
    }

    pub(crate) fn set_rebuild_obstacle(&self, obstacle: Option<String>) {
        let pending = &self.components().pending_rebuild;
        let before = std::mem::replace(&mut *pending.obstacle.lock(), obstacle.clone());
        if obstacle.is_some() && obstacle != before {
            tracing::warn!(obstacle, "the rebuild of this member has to wait; see `microctl status`");
        }
    }

    pub(crate) fn rebuild_obstacle(&self) -> Option<String> {
        self.components().pending_rebuild.obstacle.lock().clone()
    }

    /// The count is stored, because a rebuild at startup would otherwise hide in the reset of the counter.
    pub(crate) async fn load_rebuild_count(&self) {
        let dir = self.dir().clone();
        self.add_rebuilds(blocking("rebuild count", move || stored_count(&dir)).await.unwrap_or(0));
    }

    pub(crate) async fn count_rebuild(&self) {
        self.add_rebuilds(1);
        let dir = self.dir().clone();
        let store = move || {
            let count = stored_count(&dir).saturating_add(1);
            write_file(&dir.rebuild_count(), count.to_string().as_bytes(), MODE_PUBLIC)
        };
        if let Ok(Err(error)) = blocking("rebuild count", store).await {
            tracing::warn!(error = %Chain(&error), "cannot store the number of rebuilds");
        }
    }

    fn add_rebuilds(&self, count: u32) {
        let help = "Times that this member's database was replaced because it was corrupt, missing or different";
        self.metrics().counter("microcluster_rebuilds_total", help).add(f64::from(count));
    }

    pub(crate) fn pending_rebuild(&self) -> Option<StepProgress> {
        let (name, reason) = self.components().pending_rebuild.reason.lock().clone()?;
        let mut step = PendingRebuild::step(&name, reason);
        step.error = self.rebuild_obstacle();
        Some(step)
    }
}

fn stored_count(dir: &StateDir) -> u32 {
    read_file(&dir.rebuild_count()).ok().flatten().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}
