//! This member's configuration in `daemon.yaml`. Changes are serialized, and all tasks see each one atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, DaemonConfig, DaemonConfigUpdate, Hook, Name, ServerConfig};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use crate::config::{MemberConfig, Settings};
use crate::db::{self, Consistency};
use crate::error::{Chain, Error};
use crate::membership::hooks::calls::{HookCalls, HookError};
use crate::membership::local::LocalMember;
use crate::membership::tables::members;
use crate::state_dir::{FileError, StateDir};
use crate::supervisor::Task;
use crate::tasks::blocking;

/// How long servers may take to listen on changed addresses. A server that blocks the address of another one is drained
/// first.
const OPEN_TIMEOUT: Duration = Duration::from_mins(1);

const NOT_STORED: &str = "cannot store the configuration";

/// The configured addresses of the servers, and the error of each server that is not listening at its address.
type Opened = (BTreeMap<Name, ServerConfig>, BTreeMap<Name, String>);

/// The configuration of this member.
pub(crate) struct CurrentConfig {
    dir: StateDir,
    /// The address on which this member listens for the others.
    listens_on: Address,
    current: watch::Sender<MemberConfig>,
    /// The result of the last change of the servers.
    opened: watch::Sender<Option<Opened>>,
    /// Whether the cluster has this member's address; `None` until that is known.
    address: watch::Sender<Option<Result<(), AnnounceError>>>,
    /// Held during a change.
    changing: Mutex<()>,
    /// Whether further writes are rejected. The lock is held while the file is written.
    is_over: Mutex<bool>,
    ended: CancellationToken,
}

/// What a request does with the parts of the configuration that it leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// It clears them.
    Clear,
    /// It keeps them.
    Keep,
}

/// Why the cluster has not recorded this member's address yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnnounceError {
    pub reason: String,
    pub kind: AnnounceErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnnounceErrorKind {
    /// A retry does not help until something else changes.
    Rejected,
    /// A retry may succeed.
    Failed,
    /// The leader records the address when its turn comes.
    Queued,
}

impl CurrentConfig {
    pub fn new(dir: StateDir, config: MemberConfig, listens_on: Address) -> Self {
        CurrentConfig {
            dir,
            listens_on,
            current: watch::Sender::new(config),
            opened: watch::Sender::new(None),
            address: watch::Sender::new(None),
            changing: Mutex::new(()),
            is_over: Mutex::new(false),
            ended: CancellationToken::new(),
        }
    }

    /// The present configuration.
    pub fn current(&self) -> MemberConfig {
        self.current.borrow().clone()
    }

    /// A receiver that is notified of each change.
    pub fn watch(&self) -> watch::Receiver<MemberConfig> {
        self.current.subscribe()
    }

    /// Rejects all further changes, because this daemon is leaving or rejoining the cluster.
    pub async fn end(&self) {
        self.ended.cancel();
        // Wait until any change in progress is undone.
        let _changing = self.changing.lock().await;
        *self.is_over.lock().await = true;
    }

    /// Records the result of opening `servers`: `failed` has those that do not listen, with the reasons.
    pub fn servers_opened(&self, servers: BTreeMap<Name, ServerConfig>, failed: BTreeMap<Name, String>) {
        self.opened.send_replace(Some((servers, failed)));
    }

    /// The servers that do not listen, with the reasons.
    pub fn closed_servers(&self) -> BTreeMap<Name, String> {
        self.opened.borrow().as_ref().map(|(_, failed)| failed.clone()).unwrap_or_default()
    }

    /// Records that the cluster has this member's address.
    pub fn announcement_succeeded(&self) {
        self.address.send_replace(Some(Ok(())));
    }

    /// Records why the cluster does not have this member's address; returns whether the reason is new.
    pub fn announcement_failed(&self, announce_error: &AnnounceError) -> bool {
        let now = Some(Err(announce_error.clone()));
        self.address.send_replace(now.clone()) != now
    }

    /// Why the last announcement of this member's address failed, if it did.
    pub fn announcement_error(&self) -> Option<String> {
        self.address.borrow().clone()?.err().map(|announce_error| announce_error.reason)
    }

    /// Waits until the cluster has this member's address or rejects it. The error is the reason. `limit` starts again
    /// after a wait in the leader's queue, which may last for `queue_limit`.
    pub async fn wait_until_announced(&self, limit: Duration, queue_limit: Duration) -> Result<(), String> {
        let mut address = self.address.subscribe();
        let decided = async {
            let mut deadline = tokio::time::Instant::now() + limit;
            loop {
                let outcome = address.borrow_and_update().clone();
                match outcome.map(|outcome| outcome.map_err(|error| error.kind)) {
                    Some(Ok(()) | Err(AnnounceErrorKind::Rejected)) => return,
                    Some(Err(AnnounceErrorKind::Queued)) => {
                        // This cannot fail, because `self` owns the sender.
                        address.changed().await.ok();
                        deadline = tokio::time::Instant::now() + limit;
                    }
                    Some(Err(AnnounceErrorKind::Failed)) | None => {
                        if tokio::time::timeout_at(deadline, address.changed()).await.is_err() {
                            return;
                        }
                    }
                }
            }
        };
        tokio::time::timeout(queue_limit + limit, decided).await.ok();
        match &*self.address.borrow() {
            Some(Ok(())) => Ok(()),
            Some(Err(announce_error)) => Err(announce_error.reason.clone()),
            None => Err(format!("the cluster was not notified within {limit:?}")),
        }
    }

    /// Waits until the servers in `moved` listen. The failures of other servers are older than this change, and do not
    /// count.
    async fn wait_for_servers(
        &self,
        servers: &BTreeMap<Name, ServerConfig>,
        moved: &BTreeSet<Name>,
    ) -> Result<(), Error> {
        let mut opened = self.opened.subscribe();
        let result = opened.wait_for(|opened| opened.as_ref().is_some_and(|(of, _)| of == servers));
        let result = self.ended.run_until_cancelled(tokio::time::timeout(OPEN_TIMEOUT, result)).await;
        let Some((_, failed)) = result.ok_or_else(ended)?.ok().and_then(|result| result.ok()?.clone()) else {
            return Err(not_opened(&format!("the servers did not open within {OPEN_TIMEOUT:?}")));
        };
        let reasons: Vec<_> = moved.iter().filter_map(|name| failed.get(name)).map(String::as_str).collect();
        if reasons.is_empty() { Ok(()) } else { Err(not_opened(&reasons.join("; "))) }
    }

    /// Writes `daemon.yaml`. The file makes this the state directory of a member.
    pub async fn store(&self) -> Result<(), Error> {
        let _changing = self.changing.lock().await;
        self.write(self.current()).await?.map_err(|e| Error::internal(NOT_STORED).caused_by(e))
    }

    /// Changes the configuration of this member, if the hook `on_daemon_config_update` succeeds.
    pub async fn update(
        &self,
        update: DaemonConfigUpdate,
        missing: Missing,
        settings: &Settings,
        hooks: &HookCalls,
    ) -> Result<(), Error> {
        let agreed = |config| async move {
            let hook = Hook::OnDaemonConfigUpdate(config);
            hooks.runner.run(hook.clone()).await?;
            // Broadcast while the change holds the lock, so that the other members see successive changes in their
            // order.
            if settings.broadcasts_config {
                hooks.run_on_others(&hook).await;
            }
            Ok(())
        };
        self.change(update, missing, &settings.servers, agreed).await
    }

    /// Changes the configuration, and returns when the change is in force. `known` has the servers that can be set.
    /// Undoes the change if a server cannot listen on its new address, or if the hook `agreed` fails.
    pub async fn change<F>(
        &self,
        update: DaemonConfigUpdate,
        missing: Missing,
        known: &BTreeMap<Name, Option<Address>>,
        agreed: impl FnOnce(DaemonConfig) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), HookError>>,
    {
        let _changing = self.changing.lock().await;
        let present = self.current();
        let changed = changed(&present, update, missing, known, self.listens_on)?;
        if changed == present {
            return Ok(());
        }
        try_to_listen(&present, &changed, known).await?;
        // Write the file first, so that a restart does not lose a change that was visible.
        self.write(changed.clone()).await?.map_err(not_stored)?;
        let MemberConfig { failure_domain, servers, .. } = &changed;
        tracing::info!(failure_domain, ?servers, "the configuration was changed");
        // Drop the result of the previous change.
        self.opened.send_replace(None);
        self.current.send_replace(changed.clone());
        // Keep holding the lock, so that undoing this change does not undo a later one.
        let in_force = async {
            if changed.servers != present.servers {
                self.wait_for_servers(&changed.servers, &moved(&present, &changed, known)).await?;
            }
            let outcome = self.ended.run_until_cancelled(agreed(changed.public())).await;
            outcome.ok_or_else(ended)?.map_err(|hook| {
                Error::new(hook.status(), format!("the configuration was not changed: {hook}")).caused_by(hook)
            })
        };
        let Err(rejected) = in_force.await else { return Ok(()) };
        tracing::warn!(error = %rejected, "undoing the change of the configuration");
        self.current.send_replace(present.clone());
        self.write(present).await?.map_err(not_stored)?;
        Err(rejected)
    }

    /// Returns a file error separately, because the callers differ in whether they show its details.
    async fn write(&self, config: MemberConfig) -> Result<Result<(), FileError>, Error> {
        let dir = self.dir.clone();
        // Held during the write, because `end` waits for it before the file is removed.
        let is_over = self.is_over.lock().await;
        if *is_over {
            return Err(ended());
        }
        Ok(blocking("daemon.yaml", move || dir.write_daemon_config(&config)).await?)
    }
}

/// Keeps the failure domain in this member's row up to date, until the tasks are stopped.
pub(crate) async fn publish_failure_domain(local: Arc<LocalMember>, config: Arc<CurrentConfig>, task: Arc<Task>) {
    let (mut config, mut changes) = (config.watch(), local.system_db.applied_index_watch());
    loop {
        let wanted = config.borrow_and_update().failure_domain;
        let recorded = task.note(record_failure_domain(&local, wanted).await);
        tokio::select! {
            () = task.retry_due() => {}
            changed = config.changed() => if changed.is_err() { return },
            // This replica does not have the member's own row yet.
            changed = changes.changed(), if recorded == Some(false) => if changed.is_err() { return },
        }
    }
}

/// Writes the failure domain into this member's row; returns whether the row exists.
async fn record_failure_domain(local: &LocalMember, wanted: u64) -> Result<bool, db::Error> {
    let rows = local.system_db.read(Consistency::AtLeast(local.system_db.seen_index()), members::all).await?;
    let Some(own_row) = rows.iter().find(|row| row.id == local.id) else {
        return Ok(false);
    };
    if own_row.failure_domain != wanted {
        let sql = "UPDATE core_cluster_members SET failure_domain = ?2 WHERE id = ?1";
        local.system_db.execute(sql, (local.id.cast_signed(), wanted.cast_signed())).await?;
        local.wake_reconciler();
    }
    Ok(true)
}

/// The configuration after an update. Pure.
fn changed(
    present: &MemberConfig,
    update: DaemonConfigUpdate,
    missing: Missing,
    known: &BTreeMap<Name, Option<Address>>,
    listens_on: Address,
) -> Result<MemberConfig, Error> {
    // Clients of the Go daemon match on the first words of this message.
    let fixed = |what: &str, present: String, given: String| {
        Error::bad_request(format!("{what} is immutable: it is {present}, and cannot be changed to {given}"))
    };
    if let Some(name) = update.name.filter(|name| *name != present.name) {
        return Err(fixed("Name", present.name.to_string(), name.to_string()));
    }
    if let Some(address) = update.address.filter(|address| *address != present.address) {
        return Err(fixed("Address", present.address.to_string(), address.to_string()));
    }
    let mut changed = present.clone();
    if missing == Missing::Clear {
        (changed.servers, changed.failure_domain) = (BTreeMap::new(), 0);
    }
    if let Some(servers) = update.servers {
        check_servers(&servers, Some(listens_on), known)?;
        changed.servers = servers;
    }
    changed.failure_domain = update.failure_domain.unwrap_or(changed.failure_domain);
    Ok(changed)
}

/// Rejects unknown servers, and addresses that overlap each other or `own`, on which the member listens.
pub(crate) fn check_servers(
    servers: &BTreeMap<Name, ServerConfig>,
    own: Option<Address>,
    known: &BTreeMap<Name, Option<Address>>,
) -> Result<(), Error> {
    let unmoved = known.iter().filter(|(name, _)| !servers.contains_key(*name));
    let mut taken: Vec<(&Name, Address)> = unmoved.filter_map(|(name, address)| Some((name, (*address)?))).collect();
    for (name, &ServerConfig { address }) in servers {
        if !known.contains_key(name) {
            let known: BTreeSet<Name> = known.keys().cloned().collect();
            // Clients of the Go daemon match on the first words of this message.
            return Err(Error::bad_request(format!(
                "No matching additional listener found for \"{name}\": this daemon has {}",
                listed(&known)
            )));
        }
        if address.port() == 0 {
            return Err(Error::bad_request(format!("the server {name} needs a fixed port, not port 0")));
        }
        if let Some(own) = own.filter(|own| address.overlaps(*own)) {
            return Err(Error::conflict(format!(
                "the server {name} cannot listen on {address}: this member listens on {own} for the other members"
            )));
        }
        if let Some((one, one_address)) = taken.iter().find(|(_, one)| one.overlaps(address)) {
            return Err(Error::conflict(format!(
                "the servers {one} on {one_address} and {name} on {address} cannot both listen: the addresses overlap"
            )));
        }
        taken.push((name, address));
    }
    Ok(())
}

/// The servers whose addresses a change alters.
fn moved(present: &MemberConfig, changed: &MemberConfig, known: &BTreeMap<Name, Option<Address>>) -> BTreeSet<Name> {
    let address = |config: &MemberConfig, name: &Name, usual: Option<Address>| {
        config.servers.get(name).map(|server| server.address).or(usual)
    };
    let is_moved =
        |(name, usual): &(&Name, &Option<Address>)| address(present, name, **usual) != address(changed, name, **usual);
    known.iter().filter(is_moved).map(|(name, _)| name.clone()).collect()
}

/// Checks whether servers can listen on new addresses. The task that runs the servers opens them later.
async fn try_to_listen(
    present: &MemberConfig,
    changed: &MemberConfig,
    known: &BTreeMap<Name, Option<Address>>,
) -> Result<(), Error> {
    let present = present.servers.values().map(|server| server.address);
    // The present address of a server is free after the change.
    let addresses: Vec<Address> = known.values().copied().flatten().chain(present).collect();
    let mut failed = Vec::new();
    for (name, ServerConfig { address }) in &changed.servers {
        if !addresses.iter().any(|used| used.overlaps(*address))
            && let Err(source) = TcpListener::bind(address.socket_addr()).await
        {
            failed.push((name.clone(), *address, source));
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(cannot_listen(&failed)) }
}

pub(crate) fn cannot_listen(failed: &[(Name, Address, io::Error)]) -> Error {
    let each = failed.iter().map(|(name, address, e)| format!("the server {name} cannot listen on {address}: {e}"));
    Error::conflict(each.collect::<Vec<_>>().join("; "))
}

fn listed(known: &BTreeSet<Name>) -> String {
    if known.is_empty() {
        return "none".into();
    }
    known.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

pub(crate) fn not_stored(error: FileError) -> Error {
    Error::internal(format!("{NOT_STORED}: {}", Chain(&error)))
}

fn ended() -> Error {
    Error::unavailable("the configuration is not changed: this member is being removed, rebuilt or stopped")
}

pub(crate) fn not_opened(reason: &str) -> Error {
    Error::conflict(format!("the configuration was not changed: {reason}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::error::assert_fails;

    fn present() -> MemberConfig {
        let mut config = MemberConfig::new(1, "c1".parse().unwrap(), "127.0.0.1:9001".parse().unwrap());
        config.failure_domain = 7;
        config.servers = servers(json!({"metrics": {"address": "127.0.0.1:9443"}}));
        config
    }

    fn servers(json: serde_json::Value) -> BTreeMap<Name, ServerConfig> {
        serde_json::from_value(json).unwrap()
    }

    fn known() -> BTreeMap<Name, Option<Address>> {
        let known = [("metrics", "127.0.0.1:9443"), ("gateway", "127.0.0.1:9445")];
        known.into_iter().map(|(name, address)| (name.parse().unwrap(), Some(address.parse().unwrap()))).collect()
    }

    fn apply(update: serde_json::Value, missing: Missing) -> Result<MemberConfig, Error> {
        changed(&present(), serde_json::from_value(update).unwrap(), missing, &known(), present().address)
    }

    #[test]
    fn parts_that_are_left_out_are_kept_or_cleared() {
        assert_eq!(apply(json!({}), Missing::Keep).unwrap(), present());
        let cleared = apply(json!({}), Missing::Clear).unwrap();
        assert_eq!((cleared.failure_domain, cleared.servers.len()), (0, 0));
        let patched = apply(json!({"failure-domain": 3}), Missing::Keep).unwrap();
        assert_eq!((patched.failure_domain, patched.servers.len()), (3, 1));
        let patched = apply(json!({"servers": {}, "failure-domain": 0}), Missing::Keep).unwrap();
        assert_eq!((patched.failure_domain, patched.servers.len()), (0, 0));
        let replaced = json!({"name": "c1", "address": "127.0.0.1:9001", "servers": null, "failure-domain": 9});
        let replaced = apply(replaced, Missing::Clear).unwrap();
        assert_eq!((replaced.failure_domain, replaced.servers.len()), (9, 0));
    }

    #[test]
    fn name_and_address_are_fixed() {
        for (update, named) in [
            (json!({"name": "c2"}), ["c1", "c2"]),
            (json!({"address": "127.0.0.1:9002"}), ["127.0.0.1:9001", "127.0.0.1:9002"]),
        ] {
            let message = apply(update, Missing::Keep).unwrap_err().to_string();
            assert!(named.iter().all(|named| message.contains(named)), "{message}");
        }
        assert!(apply(json!({"name": "", "address": ""}), Missing::Clear).is_ok(), "not given");
    }

    #[test]
    fn invalid_servers_are_rejected() {
        let rejected = |servers| apply(json!({"servers": servers}), Missing::Keep);
        assert_fails(rejected(json!({"nope": {"address": "127.0.0.1:1"}})), 400, "gateway, metrics");
        let two = json!({"metrics": {"address": "127.0.0.1:1"}, "gateway": {"address": "127.0.0.1:1"}});
        assert_fails(rejected(two), 409, "the addresses overlap");
        let two = json!({"metrics": {"address": "0.0.0.0:9445"}});
        assert_fails(rejected(two), 409, "gateway on 127.0.0.1:9445 and metrics");
        for own in ["127.0.0.1:9001", "0.0.0.0:9001"] {
            let own = json!({"metrics": {"address": own}});
            assert_fails(rejected(own), 409, "this member listens on 127.0.0.1:9001");
        }
        let zero = json!({"metrics": {"address": "127.0.0.1:0"}});
        assert_fails(rejected(zero), 400, "not port 0");
        let unknown = servers(json!({"x": {"address": "127.0.0.1:1"}}));
        assert_fails(check_servers(&unknown, None, &BTreeMap::new()), 400, "this daemon has none");
    }

    #[tokio::test]
    async fn concurrent_changes_are_all_kept() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let config = CurrentConfig::new(dir.clone(), present(), present().address);
        let update = |json| serde_json::from_value::<DaemonConfigUpdate>(json).unwrap();
        let gateway = json!({"servers": {"gateway": {"address": "127.0.0.1:9444"}}});
        let known = known();
        // Simulates the daemon's server task.
        let mut watch = config.watch();
        let open = async {
            watch.wait_for(|config| config.servers != present().servers).await.unwrap();
            config.servers_opened(config.current().servers, BTreeMap::new());
        };
        let ((), one, other) = tokio::join!(
            open,
            config.change(update(gateway), Missing::Keep, &known, |_| async { Ok(()) }),
            config.change(update(json!({"failure-domain": 5})), Missing::Keep, &known, |_| async { Ok(()) }),
        );
        one.unwrap();
        other.unwrap();
        let text = std::fs::read_to_string(dir.daemon_config()).unwrap();
        let stored: MemberConfig = crate::yaml::from_str(&text).unwrap();
        assert_eq!(stored, config.current());
        assert_eq!(stored.failure_domain, 5);
        assert!(stored.servers.contains_key(&"gateway".parse::<Name>().unwrap()));
    }

    #[tokio::test]
    async fn a_change_whose_servers_cannot_be_opened_is_undone() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let config = CurrentConfig::new(dir.clone(), present(), present().address);
        let update = serde_json::from_value(json!({"servers": {"gateway": {"address": "127.0.0.1:9446"}}})).unwrap();
        let known = known();
        let mut watch = config.watch();
        let open = async {
            watch.wait_for(|config| config.servers != present().servers).await.unwrap();
            config.servers_opened(BTreeMap::new(), BTreeMap::new());
            let failed = [("gateway", "the address is gone"), ("metrics", "another matter")];
            config.servers_opened(config.current().servers, reasons(&failed));
        };
        // The hook does not run for a change that is not in force.
        let agreed = |_| async { Err(HookError::Stopped { hook: "on_daemon_config_update" }) };
        let ((), rejected) = tokio::join!(open, config.change(update, Missing::Keep, &known, agreed));
        assert_fails(rejected, 409, "not changed: the address is gone");
        assert_eq!(config.current(), present());
        let text = std::fs::read_to_string(dir.daemon_config()).unwrap();
        assert_eq!(crate::yaml::from_str::<MemberConfig>(&text).unwrap(), present());
    }

    fn reasons(failed: &[(&str, &str)]) -> BTreeMap<Name, String> {
        failed.iter().map(|(name, reason)| (name.parse().unwrap(), (*reason).to_owned())).collect()
    }

    /// Updates the configuration while these servers cannot listen.
    async fn change_while(failed: &[(&str, &str)], update: serde_json::Value) -> Result<MemberConfig, Error> {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let config = CurrentConfig::new(dir.clone(), present(), present().address);
        let (known, mut watch) = (known(), config.watch());
        let open = async {
            watch.wait_for(|config| *config != present()).await.unwrap();
            config.servers_opened(config.current().servers, reasons(failed));
        };
        let update = serde_json::from_value(update).unwrap();
        let ((), done) = tokio::join!(open, config.change(update, Missing::Keep, &known, |_| async { Ok(()) }));
        done.map(|()| config.current())
    }

    #[tokio::test]
    async fn only_servers_with_new_addresses_can_fail_a_change() {
        let both = [("gateway", "one reason"), ("metrics", "another reason")];
        let metrics = json!({"address": "127.0.0.1:9443"});
        // The unchanged server was already unable to listen.
        let moves_gateway = json!({"servers": {"gateway": {"address": "127.0.0.1:9446"}, "metrics": metrics}});
        let changed = change_while(&both[1..], moves_gateway.clone()).await.unwrap();
        assert_eq!(changed.servers, servers(moves_gateway["servers"].clone()));
        let rejected = change_while(&both, moves_gateway).await.unwrap_err();
        assert_eq!(
            (rejected.status().as_u16(), rejected.message()),
            (409, "the configuration was not changed: one reason")
        );
        // Setting the default address explicitly is not a change.
        let usual = json!({"servers": {"gateway": {"address": "127.0.0.1:9445"}, "metrics": metrics}});
        change_while(&both, usual).await.unwrap();
        // The error has all reasons.
        let moves_both =
            json!({"servers": {"gateway": {"address": "127.0.0.1:9446"}, "metrics": {"address": "127.0.0.1:9447"}}});
        let rejected = change_while(&both, moves_both).await.unwrap_err().to_string();
        assert!(rejected.contains("one reason; another reason"), "{rejected}");
        // Returning to the default address is a change.
        let mut config = present();
        config.servers = servers(json!({"metrics": {"address": "127.0.0.1:9999"}}));
        let metrics: Name = "metrics".parse().unwrap();
        assert_eq!(moved(&config, &present(), &known()), [metrics.clone()].into());
        config.servers.clear();
        assert_eq!(moved(&config, &present(), &known()), [].into());
    }

    #[tokio::test]
    async fn the_error_names_all_addresses_in_use() {
        let (one, other) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let addresses = [one, other].map(|held| (held.local_addr().unwrap().to_string(), held));
        let [(one, _held), (other, _held_too)] = &addresses;
        let mut config = present();
        config.servers = servers(json!({"gateway": {"address": one}, "metrics": {"address": other}}));
        let rejected = try_to_listen(&present(), &config, &known()).await.unwrap_err().to_string();
        for named in ["gateway", "metrics", one, other] {
            assert!(rejected.contains(named), "{rejected}");
        }
    }
}
