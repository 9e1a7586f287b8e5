//! Builder methods that determine who can call the daemon.

use std::sync::Arc;

use super::Builder;
use crate::api::extension::RequestHead;
use crate::api::{Authenticator, Caller};
use crate::error::Result;
#[cfg(feature = "oidc")]
use crate::modules::oidc::Issuers;
use crate::state::State;
use crate::users::User;

/// # Authentication
impl Builder {
    /// Authenticates clients that are neither members nor users of the cluster, for example against the application's
    /// own table of API keys or certificates. The function receives [`Caller::Certificate`] or [`Caller::Anonymous`],
    /// and returns the client's [`User::external`], or `None` if it does not know the client.
    ///
    /// ```
    /// use microcluster::db::Consistency::Linearizable;
    /// use microcluster::{Caller, Daemon, User};
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").authenticate(|state, caller, _request| async move {
    ///     let Caller::Certificate(fingerprint) = caller else { return Ok(None) };
    ///     let (database, sql) = (state.database()?, "SELECT name FROM editors WHERE fingerprint = ?1");
    ///     // A local read could accept a certificate that was just revoked on another member.
    ///     let name = database.query_row(Linearizable, sql, (fingerprint.to_string(),), |row| row.get(0)).await?;
    ///     Ok(name.map(|name: String| User::external(&name, ["editors".parse().unwrap()])))
    /// });
    /// ```
    ///
    /// The user has the permissions of its groups, on the Core API and on actions with
    /// [`Access::User`](crate::Access), [`Access::group`](crate::Access::group) or a custom check. The function runs
    /// only for such routes, so it can neither open the routes between members nor lock a member out. If it fails, its
    /// error is the response.
    ///
    /// A group named `admins`, `viewers` or `approvers` counts only on the application's own routes, unless you call
    /// [`grants_built_in_groups`](Builder::grants_built_in_groups).
    ///
    /// While a request or its stream is open, the function runs again every 3 seconds, and at the next read or write
    /// after a table that it has read or written has changed. A different result, a 401 or a 403
    /// [revokes](crate::Revocation) the request, and so does a duration of 24 hours.
    ///
    /// Only the first run's writes are committed. In a repetition, each write or transaction runs and is rolled back.
    /// Redeem a nonce, or spend a quota, in a check with [`Access::once`](crate::Access::once), because a repetition
    /// would find it used up.
    ///
    /// While the member starts, moves or is rebuilt, the function does not run, and its clients get 503.
    #[doc(alias = "OnAuthenticate")]
    pub fn authenticate<F, R>(mut self, authenticate: F) -> Self
    where
        F: Fn(State, Caller, RequestHead) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Option<User>>> + Send + 'static,
    {
        let erased =
            Authenticator(Box::new(move |state, caller, head| Box::pin(authenticate(state, caller, head.into()))));
        self.application.optional.authenticator = Some(Arc::new(erased));
        self
    }

    /// Gives the users of [`authenticate`](Builder::authenticate) the permissions of the built-in groups `admins`,
    /// `viewers` and `approvers`: on the Core API, in SQL and in the API server. Admins can read the cluster's keys.
    pub fn grants_built_in_groups(mut self) -> Self {
        self.application.optional.grants_built_in_groups = true;
        self
    }

    /// Enables single sign-on for the users of these OpenID Connect (OIDC) issuers. See [`Issuers`]. Configure the same
    /// issuers on all members.
    #[cfg(feature = "oidc")]
    #[doc(alias("oidc", "sso"))]
    pub fn issuers(self, issuers: Issuers) -> Self {
        self.shared(Arc::new(issuers))
    }

    /// Sets the Unix group, by name or ID, that may use the control socket in addition to the daemon's own user.
    pub fn socket_group(mut self, group: impl Into<String>) -> Self {
        self.application.settings.socket_group = Some(group.into());
        self
    }
}
