//! Holds a member's background tasks back until its replica has reached the version floor, so that they can rely on the
//! tables of the previous release. Only the tasks that lead to the conversion, or show its state, start without it.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};

use crate::node::Node;
use crate::supervisor::{Supervisor, Task};
use crate::tasks::Tasks;

/// Spawns tasks that start once the cluster is converted.
pub(super) struct AfterConversion {
    supervisor: Supervisor,
    tasks: Tasks,
    converted: Shared<BoxFuture<'static, ()>>,
}

impl AfterConversion {
    pub fn new(supervisor: Supervisor, node: &Node, tasks: &Tasks) -> AfterConversion {
        let upgrades = node.upgrades.clone();
        let converted = async move { upgrades.wait_until_converted().await }.boxed().shared();
        AfterConversion { supervisor, tasks: tasks.clone(), converted }
    }

    /// As [`Supervisor::spawn`].
    pub fn spawn<C: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &str,
        context: &C,
        start: impl Fn(C, Arc<Task>) -> F + Send + 'static,
    ) {
        self.tasks.spawn_until_stop("supervisor", self.delay(self.supervisor.restarting(name, context, start)));
    }

    /// Runs `task` after the conversion, unless the member stops first.
    pub fn delay(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (converted, tasks) = (self.converted.clone(), self.tasks.clone());
        Box::pin(async move {
            tokio::select! {
                biased;
                () = converted => {}
                () = tasks.stopping() => return,
            }
            task.await;
        })
    }
}
