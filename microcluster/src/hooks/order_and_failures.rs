//! The events that have hooks, the order in which their hooks run, and which failures prevent or undo an event.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, io};

use futures_util::future::BoxFuture;
use microcluster_client::{DaemonConfig, Hook, InitConfig, MemberLocal, Name};

use super::{Departure, Hooks, RoleStatus};
use crate::db;
use crate::error::{Chain, Error, Result};
use crate::state::{NewIdentity, State};

/// An event with a hook. `PreStart` counts the hooks that succeed, and each of those gets a `PostStop` of its own.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    PreInit { bootstrap: bool, config: InitConfig, member: NewIdentity },
    PostBootstrap { config: InitConfig },
    PreJoin { config: InitConfig, member: NewIdentity },
    OnJoining { config: InitConfig },
    PostJoin { config: InitConfig },
    OnInitFailed { bootstrap: bool, config: InitConfig, member: NewIdentity },
    PreStart { succeeded: Arc<AtomicUsize> },
    OnStart,
    OnStop,
    PostStop { position: usize },
    PreRemove { force: bool },
    PostRemove { force: bool },
    MemberLeft { force: bool, departure: Departure },
    OnNewMember { member: MemberLocal },
    OnMemberUpdate { before: MemberLocal, after: MemberLocal },
    OnHeartbeat { roles: BTreeMap<Name, RoleStatus> },
    OnDaemonConfigUpdate { config: DaemonConfig },
    OnUpgradeNeeded,
}

impl Event {
    /// The name of the hook.
    pub fn hook(&self) -> &'static str {
        match self {
            Event::PreInit { .. } => "pre_init",
            Event::PostBootstrap { .. } => "post_bootstrap",
            Event::PreJoin { .. } => "pre_join",
            Event::OnJoining { .. } => "on_joining",
            Event::PostJoin { .. } => "post_join",
            Event::OnInitFailed { .. } => "on_init_failed",
            Event::PreStart { .. } => "pre_start",
            Event::OnStart => "on_start",
            Event::OnStop => "on_stop",
            Event::PostStop { .. } => "post_stop",
            Event::PreRemove { .. } => "pre_remove",
            Event::PostRemove { .. } | Event::MemberLeft { .. } => "post_remove",
            Event::OnNewMember { .. } => "on_new_member",
            Event::OnMemberUpdate { .. } => "on_member_update",
            Event::OnHeartbeat { .. } => "on_heartbeat",
            Event::OnDaemonConfigUpdate { .. } => "on_daemon_config_update",
            Event::OnUpgradeNeeded => "on_upgrade_needed",
        }
    }

    /// What the daemon is about to be.
    pub fn new_identity(&self) -> Option<NewIdentity> {
        match self {
            Event::PreInit { member, .. } | Event::PreJoin { member, .. } | Event::OnInitFailed { member, .. } => {
                Some(member.clone())
            }
            _ => None,
        }
    }

    /// The other member that has left, or this one if it is about to.
    pub fn departure(&self, state: &State) -> Option<Departure> {
        match self {
            Event::PreRemove { .. } => {
                let member = MemberLocal::new(state.name()?, state.address()?, state.server_certificate_pem());
                Some(Departure { member, is_name_in_use: false })
            }
            Event::MemberLeft { departure, .. } => Some(departure.clone()),
            _ => None,
        }
    }

    /// Whether the daemon has a database, but is not a member yet.
    pub fn is_during_init(&self) -> bool {
        matches!(self, Event::PostBootstrap { .. } | Event::OnJoining { .. } | Event::PostJoin { .. })
    }

    /// Whether the application reads the members in this hook, and relies on other hooks afterwards.
    pub fn reads_members(&self) -> bool {
        matches!(self, Event::PostBootstrap { .. } | Event::PostJoin { .. } | Event::OnStart)
    }

    /// Whether the daemon stops, a member leaves, or earlier hooks are undone.
    fn ends(&self) -> bool {
        matches!(
            self,
            Event::OnStop
                | Event::OnInitFailed { .. }
                | Event::PreRemove { .. }
                | Event::PostRemove { .. }
                | Event::MemberLeft { .. }
        )
    }

    /// Whether a failure prevents or undoes the event.
    fn is_undone(&self) -> bool {
        !matches!(
            self,
            Event::OnStop
                | Event::OnHeartbeat { .. }
                | Event::OnUpgradeNeeded
                | Event::OnMemberUpdate { .. }
                | Event::OnInitFailed { .. }
                | Event::PostRemove { .. }
                | Event::MemberLeft { .. }
                | Event::PreRemove { force: true }
        )
    }
}

/// A hook that another member requests. The error is a hook that this version does not know.
impl TryFrom<Hook> for Event {
    type Error = Hook;

    fn try_from(hook: Hook) -> Result<Event, Hook> {
        Ok(match hook {
            Hook::PreRemove(arguments) => Event::PreRemove { force: arguments.force },
            Hook::PostRemove(arguments) => Event::PostRemove { force: arguments.force },
            Hook::OnNewMember(arguments) => Event::OnNewMember { member: arguments.new_member },
            Hook::OnDaemonConfigUpdate(config) => Event::OnDaemonConfigUpdate { config },
            unknown => return Err(unknown),
        })
    }
}

/// An application's hooks in the order in which they were added. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ApplicationHooks {
    all: Vec<Arc<dyn ErasedHooks>>,
    /// Whether missed calls of `on_new_member` and `post_remove` are delivered late, if the application has chosen.
    pub reconciles: Option<bool>,
}

impl ApplicationHooks {
    #[cfg(test)]
    pub fn new(hooks: impl Hooks) -> Self {
        let mut all = ApplicationHooks::default();
        all.add(hooks);
        all
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether missed calls are delivered late. A daemon without hooks misses none, so it needs no record.
    pub fn is_reconciling(&self) -> bool {
        self.reconciles.unwrap_or(!self.is_empty())
    }

    /// Adds hooks after the present ones.
    pub fn add(&mut self, hooks: impl Hooks) {
        self.all.push(Arc::new(hooks));
    }

    /// Adds the hooks of a module after the present ones.
    pub fn append(&mut self, mut others: ApplicationHooks) {
        self.all.append(&mut others.all);
    }

    /// Adds the application's own hooks after those of its modules.
    pub fn append_own(&mut self, own: ApplicationHooks) {
        self.reconciles = own.reconciles;
        self.append(own);
    }

    /// Runs the hooks of an event one after the other, and returns the first failure. The hooks after it run only if a
    /// failure does not undo the event.
    pub fn call<'a>(&'a self, state: &'a State, event: &'a Event) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // A stop undoes what a start has done, in reverse order.
            let order: Vec<_> = match event {
                Event::PostStop { position } => self.all.get(*position).into_iter().collect(),
                _ if event.ends() => self.all.iter().rev().collect(),
                _ => self.all.iter().collect(),
            };
            let is_own_removal = matches!(event, Event::PostRemove { .. }) && state.name().is_none();
            let mut ended = Ok(());
            for hooks in order {
                match hooks.call(state, event).await {
                    // No repetition could succeed.
                    Err(error) if is_own_removal && is_caused_by_lack_of_cluster(&error) => tracing::warn!(
                        error = %Chain(&error),
                        "post_remove has used the cluster that this daemon has left, so the rest of the hook is \
                         skipped; State::name is None in this call"
                    ),
                    Err(error) if event.is_undone() => return Err(error),
                    Err(error) if ended.is_err() => {
                        tracing::warn!(hook = event.hook(), error = %Chain(&error), "a subsequent hook also failed");
                    }
                    Err(error) => ended = Err(error),
                    Ok(()) => {
                        if let Event::PreStart { succeeded } = event {
                            succeeded.fetch_add(1, Ordering::SeqCst);
                        }
                    }
                }
            }
            ended
        })
    }
}

fn is_caused_by_lack_of_cluster(error: &(dyn StdError + 'static)) -> bool {
    error.downcast_ref::<Error>().is_some_and(|error| error.lacks_cluster)
        || matches!(error.downcast_ref(), Some(db::Error::ShuttingDown))
        // The `source` of an I/O error skips the error that it wraps.
        || error.downcast_ref().and_then(io::Error::get_ref).is_some_and(|inner| is_caused_by_lack_of_cluster(inner))
        || error.source().is_some_and(is_caused_by_lack_of_cluster)
}

impl fmt::Debug for ApplicationHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hooks")
    }
}

/// The object-safe twin of [`Hooks`].
trait ErasedHooks: Send + Sync {
    fn call<'a>(&'a self, state: &'a State, event: &'a Event) -> BoxFuture<'a, Result<()>>;
}

impl<H: Hooks> ErasedHooks for H {
    fn call<'a>(&'a self, state: &'a State, event: &'a Event) -> BoxFuture<'a, Result<()>> {
        match event {
            Event::PreInit { bootstrap, config, .. } => Box::pin(self.pre_init(state, *bootstrap, config)),
            Event::PostBootstrap { config } => Box::pin(self.post_bootstrap(state, config)),
            Event::PreJoin { config, .. } => Box::pin(self.pre_join(state, config)),
            Event::OnJoining { config } => Box::pin(self.on_joining(state, config)),
            Event::OnInitFailed { bootstrap, config, .. } => Box::pin(self.on_init_failed(state, *bootstrap, config)),
            Event::PostJoin { config } => Box::pin(self.post_join(state, config)),
            Event::PreStart { .. } => Box::pin(self.pre_start(state)),
            Event::OnStart => Box::pin(self.on_start(state)),
            Event::OnStop => Box::pin(self.on_stop(state)),
            Event::PostStop { .. } => Box::pin(self.post_stop(state)),
            Event::PreRemove { force } => Box::pin(self.pre_remove(state, *force)),
            Event::PostRemove { force } | Event::MemberLeft { force, .. } => Box::pin(self.post_remove(state, *force)),
            Event::OnNewMember { member } => Box::pin(self.on_new_member(state, member)),
            Event::OnMemberUpdate { before, after } => Box::pin(self.on_member_update(state, before, after)),
            Event::OnHeartbeat { roles } => Box::pin(self.on_heartbeat(state, roles)),
            Event::OnDaemonConfigUpdate { config } => Box::pin(self.on_daemon_config_update(state, config)),
            Event::OnUpgradeNeeded => Box::pin(self.on_upgrade_needed(state)),
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Records its name, and fails.
    struct Failing(&'static str, Arc<Mutex<Vec<&'static str>>>);

    impl Failing {
        fn fail(&self) -> Result<()> {
            self.1.lock().push(self.0);
            Err(Error::conflict(self.0))
        }
    }

    impl Hooks for Failing {
        async fn on_start(&self, _: &State) -> Result<()> {
            self.fail()
        }

        async fn on_stop(&self, _: &State) -> Result<()> {
            self.fail()
        }

        async fn on_heartbeat(&self, _: &State, _: &BTreeMap<Name, RoleStatus>) -> Result<()> {
            self.fail()
        }
    }

    struct OnRemoval(fn(&State) -> Result<()>);

    impl Hooks for OnRemoval {
        async fn post_remove(&self, state: &State, _: bool) -> Result<()> {
            (self.0)(state)
        }
    }

    #[tokio::test]
    async fn a_removed_member_ignores_only_the_lack_of_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (state, event) = (State::for_test(dir.path()), Event::PostRemove { force: false });
        let mut hooks = ApplicationHooks::default();
        hooks.add(OnRemoval(|state| state.database().map(drop)));
        hooks.add(OnRemoval(|state| state.connect().map(drop).map_err(|e| Error::internal("x").caused_by(e))));
        hooks.add(OnRemoval(|state| Ok(state.lazy_database().get().map(drop).map_err(io::Error::other)?)));
        hooks.add(OnRemoval(|_| Err(db::Error::ShuttingDown.into())));
        hooks.call(&state, &event).await.unwrap();
        // The same status and text, between hooks that lack the database.
        hooks.add(OnRemoval(|state| Err(Error::unavailable(state.database().map(drop).unwrap_err().message()))));
        hooks.add(OnRemoval(|state| state.database().map(drop)));
        assert!(!hooks.call(&state, &event).await.unwrap_err().lacks_cluster);
    }

    #[tokio::test]
    async fn hooks_run_in_order_and_the_first_failure_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (state, ran) = (State::for_test(dir.path()), Arc::<Mutex<Vec<_>>>::default());
        let mut hooks = ApplicationHooks::default();
        hooks.call(&state, &Event::OnStart).await.unwrap();
        hooks.add(Failing("one", ran.clone()));
        hooks.add(Failing("two", ran.clone()));
        for (event, expected) in [
            (Event::OnStart, &["one"][..]),
            (Event::OnStop, &["two", "one"]),
            (Event::OnHeartbeat { roles: BTreeMap::new() }, &["one", "two"]),
        ] {
            let failed = hooks.call(&state, &event).await.unwrap_err();
            assert_eq!(std::mem::take(&mut *ran.lock()), expected, "{event:?}");
            assert_eq!(failed.message(), expected[0]);
        }
    }
}
