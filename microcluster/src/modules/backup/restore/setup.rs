//! Repeats a release's setup after each restore, which replaces all that the setup has written.
//!
//! The setup includes the triggers of feeds, the API server's built-in objects and the application's CRDs. It does not
//! wait for other members. Until a CRD is back, writes of its kind get 503. If the backup's CRD cannot be updated, for
//! example because it stores a version that the release has dropped, `microctl status` says why. The operator must then
//! undo the restore, or run a release that has that version.

use std::convert::Infallible;

use crate::db::{self, Consistency, Watch};
use crate::error::Error;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::State;

impl State {
    /// Runs `work` until the job is cancelled, and starts it again after each restore, once the restored tables are
    /// migrated. For the leader tasks of this project's other crates.
    ///
    /// # Errors
    /// The error of `work`, unless a restore may have caused it.
    #[doc(hidden)]
    pub async fn repeat_after_restores<F>(&self, work: impl Fn() -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>>,
    {
        let node = self.node()?;
        let mut restores = node.system_db.watch_rows(["core_cluster_restores"]);
        loop {
            let last = last_restore(&node).await?;
            let run = async {
                // The standing may still be that of the replaced tables.
                node.upgrades.refresh().await?;
                node.upgrades.wait_for(Replica::Connected).await;
                work().await?;
                std::future::pending::<Result<Infallible, Error>>().await
            };
            tokio::select! {
                biased;
                () = self.cancelled() => return Ok(()),
                restored = next_restore(&node, &mut restores, last) => restored?,
                Err(error) = run => if last_restore(&node).await? == last { return Err(error) },
            }
        }
    }
}

async fn next_restore(node: &Node, restores: &mut Watch, last: i64) -> Result<(), db::Error> {
    loop {
        restores.changed().await?;
        if last_restore(node).await? != last {
            return Ok(());
        }
    }
}

async fn last_restore(node: &Node) -> Result<i64, db::Error> {
    let sql = "SELECT ifnull(max(number), 0) FROM core_cluster_restores";
    Ok(node.system_db.query_row(Consistency::Local, sql, (), |row| row.get(0)).await?.unwrap_or(0))
}
