//! Lets modules withdraw the access that they have granted to a user who is being removed or evicted.

use futures_util::future::BoxFuture;
use microcluster_client::{Name, Secret, UserRequest};

use crate::error::Result;
use crate::state::State;
use crate::users::AddUserError;

/// Concurrent requests can evict the same user.
const EVICTIONS_MAX: usize = 8;

type Cleanup = dyn Fn(State, Name) -> BoxFuture<'static, Result<Vec<String>>> + Send + Sync;

/// A function from [`Module::on_user_removal`](crate::Module::on_user_removal).
pub(crate) struct UserCleanup(pub Box<Cleanup>);

impl State {
    /// Creates a credential, and its user if that is new. A user who is evicted for it first loses its access, which
    /// the next owner of the name would inherit.
    pub(crate) async fn add_user(&self, request: UserRequest) -> Result<Secret> {
        let node = self.node()?;
        let mut added = node.users.add(request.clone(), None).await;
        for _ in 0..EVICTIONS_MAX {
            let Err(AddUserError::Evicts { name }) = &added else { break };
            let name = name.clone();
            self.withdraw_access(&name).await?;
            added = node.users.add(request.clone(), Some(name)).await;
        }
        Ok(added?)
    }

    /// Runs the cleanup of every module, and returns the descriptions of the access that they have withdrawn.
    pub(crate) async fn withdraw_access(&self, user: &Name) -> Result<Vec<String>> {
        let mut withdrawn = Vec::new();
        for cleanup in self.parts::<UserCleanup>() {
            withdrawn.extend((cleanup.0)(self.clone(), user.clone()).await?);
        }
        Ok(withdrawn)
    }
}
