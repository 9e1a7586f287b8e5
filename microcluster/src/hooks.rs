//! Lifecycle hooks: application code that runs when the daemon or its cluster changes.

mod execution;
mod order_and_failures;
mod own_removal;
mod reconciler;
mod runner;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use microcluster_client::{DaemonConfig, InitConfig, MemberLocal, Name};

use crate::error::Result;
pub use crate::membership::hooks::known_members::Departure;
pub use crate::membership::observation::liveness::RoleStatus;
use crate::state::State;

pub(crate) use order_and_failures::{ApplicationHooks, Event};
pub(crate) use runner::Runner;

/// Lifecycle callbacks that run when the daemon or its cluster changes. Every method does nothing by default. Implement
/// them as `async fn`:
///
/// ```
/// use microcluster::{Hooks, InitConfig, MemberLocal, Result, State};
///
/// struct MyHooks;
///
/// impl Hooks for MyHooks {
///     async fn post_bootstrap(&self, state: &State, config: &InitConfig) -> Result<()> {
///         let zone = config.get("zone").map_or("default", String::as_str);
///         // A restored cluster keeps its zone.
///         state.database()?.execute("INSERT OR IGNORE INTO settings (id, zone) VALUES (1, ?1)", [zone]).await?;
///         Ok(())
///     }
///
///     async fn on_new_member(&self, _state: &State, member: &MemberLocal) -> Result<()> {
///         println!("{} joins", member.name);
///         Ok(())
///     }
/// }
///
/// let daemon = microcluster::Daemon::builder("/var/lib/myapp").hooks(MyHooks);
/// ```
///
/// - **Order.** [`Builder::hooks`](crate::Builder::hooks) can be called more than once. The hooks for an event run in
///   the order of those calls, or in reverse order for a shutdown or removal. If a failure rolls back the event, the
///   remaining hooks do not run.
/// - **Concurrency.** A member runs one hook at a time, so a hook must not wait for a request that runs a hook on the
///   same member.
/// - **Timeout.** [`Builder::hook_timeout`](crate::Builder::hook_timeout) limits the wait for other hooks, and then the
///   hook itself. When it expires, [`State::cancelled`] completes; half a second later the hook is dropped and counts
///   as failed.
/// - **Blocking.** With a multi-threaded runtime, hooks have their own thread. One that blocks it still fails at its
///   timeout, and no other hook starts until it returns. On a current-thread runtime, it stalls the application.
/// - **Failure.** A hook fails if it returns an error, panics or times out. Unless its documentation says otherwise,
///   this rolls back the event on every member, but not the hooks' own side effects.
/// - **Idempotency.** Hooks must be idempotent, because they run again after a retry, and after a crash that
///   interrupted the event.
/// - **Upgrades.** A member that is waiting for an upgrade runs no hooks except `pre_start`, `post_stop` and
///   `on_upgrade_needed`. It runs `on_start` after the upgrade.
/// - **Database.** Not available in `pre_start`, `post_stop`, `pre_init`, `pre_join` and `on_init_failed`, nor in
///   `post_remove` on the removed member. In `on_start` and `on_stop` it is available if the daemon is a member.
/// - **Missed calls.** A member that was down runs the `on_new_member` and `post_remove` that it has missed, after
///   `on_start`. See [`Builder::reconcile_hooks`](crate::Builder::reconcile_hooks).
///
/// A member counts as down, and misses a call, if it does not respond for 500 ms, or for 1 s while it runs a hook. Both
/// times are longer for distant members. On a current-thread runtime, the timeout has no effect on a blocked hook: one
/// that returns `Ok` late has succeeded. On a multi-threaded runtime, its writes after the timeout are rejected.
#[allow(unused_variables)]
pub trait Hooks: Send + Sync + 'static {
    /// Runs before a bootstrap or join, after the request is validated and before anything changes. [`State::new_name`]
    /// returns the name that this daemon is about to get.
    ///
    /// It can install the member's certificate, with [`App::update_certificate`](crate::App::update_certificate) and
    /// the name `server`, or by writing `server.crt` and `server.key`. The certificate must contain the new name.
    ///
    /// The certificate stays if the bootstrap or join fails.
    fn pre_init(&self, state: &State, bootstrap: bool, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs once the cluster has its first member, just before the bootstrap is reported as complete. After an import
    /// or `init --restore`, the tables already have the file's rows. The hook may change or delete restored rows only
    /// with [`Builder::restore_before_post_bootstrap`](crate::Builder::restore_before_post_bootstrap).
    fn post_bootstrap(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after `pre_init`, before this daemon sends its token to the cluster.
    fn pre_join(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs on a joining daemon once it has the database, before the other members run `on_new_member`, which therefore
    /// sees its writes. If this hook fails, the join is rolled back, and with it the machine's new row in
    /// [`core_machines`](crate::MACHINES_TABLE). Other writes stay; the members run `post_remove` to undo them.
    #[doc(alias = "PreJoin")]
    fn on_joining(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after this daemon has joined and has its role, and all other members have run `on_new_member`. If this hook
    /// fails, the cluster removes the daemon, and the token can be reused.
    ///
    /// If the token was revoked just before this hook, a failure is only logged, and the daemon remains a member.
    /// Simultaneous joins run one at a time, so this hook must not wait for a later member.
    fn post_join(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after a bootstrap or join that got as far as `pre_init` has failed and was rolled back, before the failure
    /// is reported. Use it to undo the effects of the earlier hooks. An error is only logged.
    ///
    /// It does not run if the daemon crashes or stops during the rollback or a bootstrap.
    fn on_init_failed(
        &self,
        state: &State,
        bootstrap: bool,
        config: &InitConfig,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs first at every start, whether or not the daemon is a member, and waits neither for a quorum nor for an
    /// upgrade. Use it to start a service from the files in [`State::state_dir`]. The database is not open yet, and
    /// [`State::name`] is `None`. If this hook fails, the daemon does not start.
    ///
    /// Stop that service in [`Hooks::post_stop`].
    fn pre_start(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs when the daemon has started, whether or not it is a member. The daemon is ready after this hook. A member
    /// first waits for a quorum and any pending upgrade; a daemon that is joining or being rebuilt finishes that first.
    /// If this hook fails, the daemon stops.
    fn on_start(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs just before the daemon stops, if `on_start` has run. Its timeout is the
    /// [`drain timeout`](crate::Builder::drain_timeout), or 5 s if that is 0. An error is only logged.
    ///
    /// Member jobs are cancelled first, and the hook waits for them for up to a second. Caches have their last values.
    fn on_stop(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs last when the daemon exits, once for each value whose `pre_start` has succeeded: also after a failed start,
    /// without a quorum, and while an upgrade is pending. It does not run after a removal, a rebuild or a move, because
    /// the daemon keeps running.
    ///
    /// The requests have drained and the database is closed, but the state directory is still locked. Each value has
    /// the timeout of `on_stop`. An error is only logged.
    fn post_stop(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs just before this member is removed from the cluster, after every check that could reject the removal.
    /// [`State::departure`] returns this member. Removals take turns, so the hook sees the effects of earlier ones, and
    /// must not remove another member.
    ///
    /// With `force`, a failure is only a warning in the response, and an unresponsive member is removed without running
    /// this hook. For a veto that always holds, put a constraint on [`core_machines`](crate::MACHINES_TABLE).
    ///
    /// The hook waits up to a second for the running member jobs. No other run starts unless the removal fails, or this
    /// member calls [`State::wait_for_job`] during the hook. Member tasks and caches keep running.
    ///
    /// A removal without `force` never skips this hook: it fails if the member is down, is being rebuilt or waits for
    /// an upgrade. If the leader changes during the hook, the next leader runs it again and completes the removal.
    fn pre_remove(&self, state: &State, force: bool) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after a member was removed: **on every remaining member**, where [`State::departure`] returns the member
    /// that left, and on the removed member. A failure is reported but rolls nothing back.
    ///
    /// [`State::name`] is `None` only in the removed member's own call. Check that before you delete local data:
    ///
    /// ```
    /// use microcluster::{Hooks, Result, State};
    ///
    /// struct Storage;
    ///
    /// impl Hooks for Storage {
    ///     async fn post_remove(&self, state: &State, _force: bool) -> Result<()> {
    ///         let objects = state.state_dir().join("objects");
    ///         if state.name().is_none() && tokio::fs::try_exists(&objects).await? {
    ///             tokio::fs::remove_dir_all(objects).await?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// ```
    ///
    /// A removal does not wait for the removed member's own call. That call is repeated until it succeeds, also
    /// after a restart, and the daemon cannot bootstrap or join before. It also follows `microctl reset`; a daemon that
    /// was stopped then runs it at its next start. It has no database, so clean up the machine before you use one. The
    /// call counts as done if it returns the error of [`State::database`] or of a similar method, also as the
    /// [cause](crate::Error::caused_by) of another error.
    ///
    /// With [`Builder::restart_hooks`](crate::Builder::restart_hooks), the removed member also runs `on_stop` before it
    /// leaves and `on_start` afterwards.
    ///
    /// `force` is also true for a join that was rolled back, and for a departure that is no longer among the 4,096 that
    /// the cluster remembers.
    ///
    /// A member that removes itself may reset before the leader responds. It then reports success without the result of
    /// the others' hooks if they confirm that it has left, and 504 otherwise. To get that result, send the removal to
    /// another member.
    fn post_remove(&self, state: &State, force: bool) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs concurrently on all members when another daemon joins, after that daemon's `pre_join` and before it can
    /// vote. Simultaneous joins take turns, so each joiner is notified of those after it. An unresponsive member runs it
    /// when it returns.
    fn on_new_member(&self, state: &State, member: &MemberLocal) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after another member's address or certificate has changed. `before` is what the last hook for that member
    /// reported, so one call can cover several changes. A failure rolls nothing back; the call is retried.
    fn on_member_update(
        &self,
        state: &State,
        before: &MemberLocal,
        after: &MemberLocal,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs on the leader after each heartbeat round. An error is only logged. The hook is skipped for rounds that
    /// finish while it is still running.
    fn on_heartbeat(
        &self,
        state: &State,
        roles: &BTreeMap<Name, RoleStatus>,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs after this member's configuration (its servers or failure domain) has changed. A failure rolls back the
    /// change.
    ///
    /// With [`Builder::broadcast_config_updates`](crate::Builder::broadcast_config_updates), it then runs on all other
    /// reachable members, with the changed member's configuration. A failure there is only logged.
    fn on_daemon_config_update(&self, state: &State, config: &DaemonConfig) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs when another member has schema migrations, API extensions or an SQLite version that this daemon lacks, and
    /// then once a minute until that is no longer so. Use it to start the installation of the new release. It also runs
    /// on a member that the cluster was upgraded without, where the database is not available. An error is logged,
    /// and `status` warns if the hook keeps failing for five minutes.
    ///
    /// This runs the program in `SCHEMA_UPDATE`, as the Go daemon does:
    ///
    /// ```
    /// use microcluster::{Error, Hooks, Result, State};
    ///
    /// struct SelfUpgrade;
    ///
    /// impl Hooks for SelfUpgrade {
    ///     async fn on_upgrade_needed(&self, _state: &State) -> Result<()> {
    ///         let Some(program) = std::env::var_os("SCHEMA_UPDATE") else { return Ok(()) };
    ///         match tokio::process::Command::new(program).status().await {
    ///             Ok(status) if status.success() => Ok(()),
    ///             failed => Err(Error::internal(format!("the upgrade program failed: {failed:?}"))),
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// All such members run the hook at about the same time, so stagger their restarts to keep a quorum.
    /// `Builder::version` is not compared.
    #[doc(alias = "SCHEMA_UPDATE")]
    fn on_upgrade_needed(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }
}

/// For hooks that the application also uses elsewhere.
impl<H: Hooks> Hooks for Arc<H> {
    fn pre_init(&self, state: &State, bootstrap: bool, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        H::pre_init(self, state, bootstrap, config)
    }

    fn post_bootstrap(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        H::post_bootstrap(self, state, config)
    }

    fn pre_join(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        H::pre_join(self, state, config)
    }

    fn on_joining(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        H::on_joining(self, state, config)
    }

    fn on_init_failed(
        &self,
        state: &State,
        bootstrap: bool,
        config: &InitConfig,
    ) -> impl Future<Output = Result<()>> + Send {
        H::on_init_failed(self, state, bootstrap, config)
    }

    fn post_join(&self, state: &State, config: &InitConfig) -> impl Future<Output = Result<()>> + Send {
        H::post_join(self, state, config)
    }

    fn pre_start(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        H::pre_start(self, state)
    }

    fn on_start(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        H::on_start(self, state)
    }

    fn on_stop(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        H::on_stop(self, state)
    }

    fn post_stop(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        H::post_stop(self, state)
    }

    fn pre_remove(&self, state: &State, force: bool) -> impl Future<Output = Result<()>> + Send {
        H::pre_remove(self, state, force)
    }

    fn post_remove(&self, state: &State, force: bool) -> impl Future<Output = Result<()>> + Send {
        H::post_remove(self, state, force)
    }

    fn on_new_member(&self, state: &State, member: &MemberLocal) -> impl Future<Output = Result<()>> + Send {
        H::on_new_member(self, state, member)
    }

    fn on_member_update(
        &self,
        state: &State,
        before: &MemberLocal,
        after: &MemberLocal,
    ) -> impl Future<Output = Result<()>> + Send {
        H::on_member_update(self, state, before, after)
    }

    fn on_heartbeat(
        &self,
        state: &State,
        roles: &BTreeMap<Name, RoleStatus>,
    ) -> impl Future<Output = Result<()>> + Send {
        H::on_heartbeat(self, state, roles)
    }

    fn on_daemon_config_update(&self, state: &State, config: &DaemonConfig) -> impl Future<Output = Result<()>> + Send {
        H::on_daemon_config_update(self, state, config)
    }

    fn on_upgrade_needed(&self, state: &State) -> impl Future<Output = Result<()>> + Send {
        H::on_upgrade_needed(self, state)
    }
}
