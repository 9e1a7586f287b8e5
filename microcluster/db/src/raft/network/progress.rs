//! The progress of transfers between members.

use super::client::Peers;
use super::message::{Call, Reply};

use super::peer_timeout::ResponseTimeout;
use crate::entry::NodeId;
use crate::state::{Replica, check_space};
use crate::support::progress::{Progress, Step};
use std::io;
use std::path::Path;

/// The steps of another member. Empty if it does not respond.
pub(crate) async fn steps_of(peers: &Peers, id: NodeId, address: &str) -> Vec<Progress> {
    match peers.ask(id, address, Call::Progress, ResponseTimeout::LIVENESS).await {
        Ok(Reply::Progress(steps)) => steps,
        _ => Vec::new(),
    }
}

/// Starts the step that receives a snapshot into `dir`. A lack of disk space is listed instead.
pub(crate) fn start_receiving(shared: &Replica, dir: &Path, bytes: u64) -> io::Result<Step> {
    let step = shared.steps.start("receiving a snapshot", bytes);
    let space = check_space(dir, bytes);
    let notice = space.as_ref().err().map(|error| Progress { error: Some(error.to_string()), ..step.progress() });
    shared.steps.set_notice(notice);
    space.map(|()| step).map_err(io::Error::other)
}

/// Lists why this member could not store the snapshot of `step`.
pub(crate) fn note_failure(shared: &Replica, step: &Step, error: &io::Error) {
    shared.steps.set_notice(Some(Progress { error: Some(error.to_string()), ..step.progress() }));
}
