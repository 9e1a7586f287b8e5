//! The addresses that an operator gives to additional servers. A member has them in its configuration. Until then they
//! are in a file of their own, which survives a restart and a failed bootstrap or join.

use std::collections::BTreeMap;
use std::io;

use microcluster_client::{DaemonConfigUpdate, Name, ServerConfig};

use super::{InitError, Order, State};
use crate::error::Error;
use crate::membership::member_config::{Missing, not_stored};
use crate::state_dir::{FileError, MODE_PUBLIC, StateDir, failed, read_file, remove_file, sync_directory, write_file};
use crate::tasks::blocking;
use crate::yaml;

pub(crate) struct ServerAddresses {
    dir: StateDir,
    pre_init: parking_lot::Mutex<BTreeMap<Name, ServerConfig>>,
    /// Held during a move, so that concurrent moves of different servers do not undo each other.
    moving: tokio::sync::Mutex<()>,
}

impl ServerAddresses {
    pub(super) fn new(dir: StateDir) -> ServerAddresses {
        ServerAddresses { dir, pre_init: parking_lot::Mutex::default(), moving: tokio::sync::Mutex::default() }
    }

    /// The addresses that were set before bootstrap or join.
    pub fn pre_init(&self) -> BTreeMap<Name, ServerConfig> {
        self.pre_init.lock().clone()
    }

    /// Reads the file, if it exists. Blocks.
    pub fn load(&self) -> Result<(), FileError> {
        let path = self.dir.pre_init_servers();
        if let Some(text) = read_file(&path)? {
            *self.pre_init.lock() = yaml::from_str(&text).map_err(|e| failed("read", &path)(io::Error::other(e)))?;
        }
        Ok(())
    }

    /// Replaces the addresses. Without any, it removes the file.
    pub async fn store(&self, servers: BTreeMap<Name, ServerConfig>) -> Result<(), Error> {
        if servers == self.pre_init() {
            return Ok(());
        }
        let (dir, stored) = (self.dir.clone(), servers.clone());
        blocking("servers.yaml", move || {
            let path = dir.pre_init_servers();
            if stored.is_empty() {
                return remove_file(&path).and_then(|()| sync_directory(dir.path()));
            }
            let text = yaml::to_string(&stored).map_err(|e| failed("write", &path)(io::Error::other(e)))?;
            write_file(&path, text.as_bytes(), MODE_PUBLIC)
        })
        .await?
        .map_err(not_stored)?;
        *self.pre_init.lock() = servers;
        Ok(())
    }
}

impl State {
    /// Moves these servers, and leaves the others alone. `None` restores the application's address.
    pub(crate) async fn move_servers(&self, moves: BTreeMap<Name, Option<ServerConfig>>) -> Result<(), Error> {
        let addresses = self.server_addresses();
        let _moving = addresses.moving.lock().await;
        let node = self.node().ok();
        let mut servers = node.as_ref().map_or_else(|| addresses.pre_init(), |node| node.config.current().servers);
        // An earlier version of the application may have had other servers.
        servers.retain(|name, _| self.settings().servers.contains_key(name) && !moves.contains_key(name));
        servers.extend(moves.into_iter().filter_map(|(name, server)| Some((name, server?))));
        let Some(node) = node else {
            return self.order(Order::SetServers(servers)).await.map(drop).map_err(|error| match error {
                InitError::Config(rejected) => rejected,
                other => other.into(),
            });
        };
        let update = DaemonConfigUpdate { servers: Some(servers), ..DaemonConfigUpdate::default() };
        node.config.update(update, Missing::Keep, self.settings(), &node.hooks).await
    }
}
