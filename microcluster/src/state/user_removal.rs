//! Lets modules withdraw the access that they have granted to a user who is being removed.

use futures_util::future::BoxFuture;
use microcluster_client::Name;

use super::State;
use crate::error::Result;

type Cleanup = dyn Fn(State, Name) -> BoxFuture<'static, Result<Vec<String>>> + Send + Sync;

/// A function from [`Module::on_user_removal`](crate::Module::on_user_removal).
pub(crate) struct UserCleanup(pub Box<Cleanup>);

impl State {
    /// Runs the cleanup of every module, and returns the descriptions of the access that they have withdrawn.
    pub(crate) async fn withdraw_access(&self, user: &Name) -> Result<Vec<String>> {
        let mut withdrawn = Vec::new();
        for cleanup in self.parts::<UserCleanup>() {
            withdrawn.extend((cleanup.0)(self.clone(), user.clone()).await?);
        }
        Ok(withdrawn)
    }
}
