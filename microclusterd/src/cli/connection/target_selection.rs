//! Selects the local daemon or remote cluster that a command targets.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use microcluster::App;
use microcluster_client::{Client, Name};

use super::remote::{Remote, completer};
use crate::cli::terminal::exit_code::Usage;

/// The help would otherwise mix the global flags with those of each command.
const AFTER_OWN_FLAGS: usize = 900;

/// The local daemon or remote cluster that a command targets.
#[derive(Debug, Clone)]
pub struct Context {
    /// The daemon's state directory. With `--remote`, this is the remote's configuration directory instead.
    /// [`Context::client`] accepts either.
    pub state_dir: Option<PathBuf>,
}

/// The flags for a [`Context`].
#[derive(Debug, Args)]
struct Flags {
    /// State directory of the daemon
    #[arg(long, global = true, display_order = AFTER_OWN_FLAGS, value_name = "DIR", env = "MICROCLUSTER_STATE_DIR")]
    state_dir: Option<PathBuf>,
    /// Connect to a remote cluster that was added with `microctl remote add`
    #[arg(long, global = true, display_order = AFTER_OWN_FLAGS, value_name = "NAME", add = completer())]
    remote: Option<Name>,
}

impl Context {
    /// Returns a client for the local daemon's control socket, or for the remote cluster.
    ///
    /// # Errors
    /// Fails if no state directory was specified, or if the remote is unknown.
    pub fn client(&self) -> Result<Client, Usage> {
        match Remote::at(self.state_dir.as_deref()) {
            Some(remote) => remote.and_then(|remote| remote.client()).map_err(|e| Usage::new(format!("{e:#}"))),
            None => Ok(self.app()?.local_client()),
        }
    }

    /// Returns a handle to the local daemon, which does not have to be running.
    ///
    /// # Errors
    /// Fails if no state directory was specified, or if `--remote` was used.
    pub fn app(&self) -> Result<App, Usage> {
        if Remote::at(self.state_dir.as_deref()).is_some() {
            return Err(Usage::new(
                "this command does not work with --remote: run it on the member's machine with --state-dir DIR",
            ));
        }
        let state_dir = self.state_dir.as_ref();
        let missing = || {
            Usage::new("no state directory: pass --state-dir DIR, set MICROCLUSTER_STATE_DIR, or pass --remote NAME")
        };
        state_dir.map(App::new).ok_or_else(missing)
    }

    /// The state directory, if the daemon is on this machine.
    pub(crate) fn local_dir(&self) -> Option<PathBuf> {
        self.state_dir.clone().filter(|dir| Remote::at(Some(dir)).is_none())
    }
}

impl FromArgMatches for Context {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Flags { state_dir, remote } = Flags::from_arg_matches(matches)?;
        let Some(remote) = remote else { return Ok(Context { state_dir }) };
        // The variable of the environment may be set for other commands.
        if matches.value_source("state_dir") == Some(ValueSource::CommandLine) {
            let both = "--state-dir selects a local daemon and --remote a remote cluster: use only one of them\n";
            return Err(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, both));
        }
        let dir = Remote::dir(&remote).map_err(|e| clap::Error::raw(clap::error::ErrorKind::Io, format!("{e}\n")))?;
        Ok(Context { state_dir: Some(dir) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Context::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Context {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}
