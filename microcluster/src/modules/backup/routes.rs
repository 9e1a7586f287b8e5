//! Handlers for cluster backups.

pub(crate) mod initial_restore;

use std::io::{self, Read};
use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{HeaderValue, Method};
use microcluster_client::{BucketStatus, EventKind, RestoreOptions, RestoreReport};
use tokio::sync::mpsc;

use crate::api::context::RequestContext;
use crate::api::core_action::{Chapter, Route, Success, core_action, get, post};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::error::{Chain, Error, Result};
use crate::modules::backup::{self, BackupPhase, Backups, HashOn, Shipping, Source};
use crate::modules::feeds::events::Events;
use crate::state::State;

/// How many chunks of an upload may wait for the restore.
const CHUNKS_MAX: usize = 4;
const ACCEPT_DEFINITIONS: &str = "`1` or `true`: an SQLite file or SQL script keeps its own definitions.";
const ACCEPT_REPEATED_NUMBERS: &str = "`1` or `true`: accept a counter whose jump changes no row.";

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Database.routes([
        get("/core/1.0/backup", "Back up the whole cluster", backup_take)
            .proxy_target()
            .long()
            .with_secrets()
            .details(
                "Returns one file with a consistent snapshot of the database at one log entry. Writes continue during \
                 the backup. The file contains the cluster's private keys.",
            )
            .flag("local", "`1` or `true`: back up this member's local replica, even without a quorum.")
            .returns(Success::File(
                "application/gzip",
                "The backup as `tar.gz`. An incomplete transfer is aborted with an error.",
            ))
            .fails(503, "There is no quorum.")
            .fails(507, "The member's disk has filled up during the copy."),
        post("/core/1.0/backup/flush", "Upload the remaining log to S3", backup_flush)
            .leader_only()
            .long()
            .details("Returns once the bucket can restore all writes that were acknowledged before the request.")
            .fails(409, "The leader has no bucket.")
            .fails(502, "S3 fails, or the prefix belongs to another cluster."),
        post("/core/1.0/backup/take-over", "Make this cluster the owner of its S3 prefix", backup_take_over)
            .leader_only()
            .long()
            .details(
                "The previous owner stops writing to the prefix, and this cluster's retention applies to the existing \
                 backups. Returns once the bucket has a full backup of this cluster.",
            )
            .fails(409, "The leader has no bucket.")
            .fails(502, "S3 fails, or the leader lacks the key that the prefix needs."),
        // The replica need not serve, because a restore can fix an application that waits for an upgrade.
        post("/core/1.0/restore", "Restore the application's tables", backup_restore)
            .proxy_target()
            .long()
            .body_limit(usize::MAX)
            .details(
                "The body is a backup, an SQLite file or an SQL script of any size. All members replace their tables \
                 atomically. Membership, certificates and keys are unchanged.",
            )
            .flag(
                "users",
                "`1` or `true`: also restore the backup's users, and the cluster certificate that they trust.",
            )
            .query(
                "schema_version",
                "How many of the application's migrations an SQLite file or SQL script has. The cluster applies the \
                 rest. By default the number is inferred from the file.",
            )
            .query("accept_change", "The IDs of edited migrations that the error of a restore names, with commas.")
            .flag("accept_access", "`1` or `true`: accept that access returns which the cluster does not grant now.")
            .flag("accept_definitions", ACCEPT_DEFINITIONS)
            .flag("accept_repeated_numbers", ACCEPT_REPEATED_NUMBERS)
            .flag(
                "replaced",
                "`1` or `true`, without a body: undo the last restore on this member by bringing back the tables that \
                 it replaced.",
            )
            .fails(400, "The file cannot be restored; the message says why. Nothing was changed.")
            .fails(404, "This member has no replaced tables.")
            .fails(409, "The tables are too new, bring back access or repeat numbers, or another restore is running.")
            .fails(503, "Too few members are reachable.")
            .fails(507, "The member has too little free disk space for the file."),
        core_action(Method::GET, "/core/internal/backup", backup_phase_show),
    ])
}

/// The response is the file. With `local=1` it comes from the local replica, and needs no quorum.
async fn backup_take(state: State, flags: Flags, Extension(context): Extension<RequestContext>) -> Result<Response> {
    let node = state.node()?;
    let hash_on = HashOn::beside_writes(node.system_db.applied_index_watch()).await;
    let taken = backup::take(&state, &node, flags.has("local")).await?;
    let time = taken.description.made_at.to_string().replace(':', "");
    let name = format!("attachment; filename=\"{}.{time}.tar.gz\"", taken.description.made_by);
    let made_at = taken.description.made_at.to_string();
    let (chunks, written) = taken.chunks(hash_on);
    context.tasks.spawn("backup", async move {
        match written.await {
            Ok(()) => {
                tracing::info!("sent a backup to a client");
                Events::on(&node).record(EventKind::Backup, &made_at).await;
            }
            Err(e) => tracing::warn!(error = %Chain(&e), "backup transfer was interrupted"),
        }
    });
    // An error closes the connection before the end of the response, so that the client sees that it is incomplete.
    let mut response = Response::new(Body::from_stream(chunks));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/gzip"));
    if let Ok(name) = name.parse() {
        response.headers_mut().insert(CONTENT_DISPOSITION, name);
    }
    Ok(response)
}

async fn backup_flush(state: State, backups: Extension<Arc<Backups>>) -> Result<ApiResponse<BucketStatus>> {
    let node = state.node()?;
    shipping(&backups)?.flush(&node).await.map(ApiResponse)
}

async fn backup_take_over(state: State, backups: Extension<Arc<Backups>>) -> Result<ApiResponse<BucketStatus>> {
    let node = state.node()?;
    shipping(&backups)?.take_over(&node).await.map(ApiResponse)
}

fn shipping(backups: &Backups) -> Result<&Shipping> {
    let missing = || Error::conflict("the leader has no S3 bucket; start all members with --backup-to");
    backups.shipping.as_ref().ok_or_else(missing)
}

/// The body is a backup, an SQLite file, or an SQL script. `users=1` also restores a backup's users, and the
/// certificate by which they recognise the cluster. `replaced=1` without a body brings back the tables that the last
/// restore on this member replaced.
async fn backup_restore(
    state: State,
    backups: Extension<Arc<Backups>>,
    flags: Flags,
    request: Request,
) -> Result<ApiResponse<RestoreReport>> {
    let node = state.node()?;
    let options = restore_options(&flags)?;
    if flags.has("replaced") {
        let restored = backup::restore_replaced(&backups.restores, &state, &node, options).await?;
        backup::record_restore(&node, &restored).await;
        return Ok(ApiResponse(restored));
    }
    if options.with_members {
        return Err(Error::bad_request("only a bootstrap can keep a backup's members; restore without that option"));
    }
    if options.before_hook.is_some() {
        return Err(Error::bad_request("only a bootstrap runs a hook; restore without before_hook"));
    }
    let (upload, send) = Upload::of(Bytes::new(), request.into_body().into_data_stream());
    let restore = backup::restore(&backups.restores, &state, &node, Source::Stream(Box::new(upload)), options);
    let ((), restored) = tokio::join!(send.map(drop), restore);
    let restored = restored?;
    backup::record_restore(&node, &restored).await;
    Ok(ApiResponse(restored))
}

pub(super) fn restore_options(flags: &Flags) -> Result<RestoreOptions> {
    let switches = [
        "users",
        "members",
        "accept_access",
        "accept_definitions",
        "accept_repeated_numbers",
        "before_hook",
        "replaced",
    ];
    flags.reject_unknown(&switches, &["schema_version", "accept_change"])?;
    let mut options = RestoreOptions::default();
    (options.with_users, options.schema_version) = (flags.has("users"), flags.number("schema_version")?);
    (options.accepts_access, options.with_members) = (flags.has("accept_access"), flags.has("members"));
    options.accepts_definitions = flags.has("accept_definitions");
    options.accepts_repeated_numbers = flags.has("accept_repeated_numbers");
    options.before_hook = flags.text("before_hook").map(|_| flags.has("before_hook"));
    let ids = flags.text("accept_change").unwrap_or_default();
    options.accepted_changes = ids.split(',').filter(|id| !id.is_empty()).map(str::to_owned).collect();
    Ok(options)
}

/// A blocking reader of a request body.
pub(super) struct Upload {
    /// `None` marks the end of the body. A channel that closes without it has lost its sender.
    chunks: mpsc::Receiver<io::Result<Option<Bytes>>>,
    chunk: Bytes,
    is_complete: bool,
}

impl Upload {
    /// Returns a reader of `start` and `body`, and the future that feeds it. If the reader is dropped early, the future
    /// returns the rest of the body.
    pub fn of(start: Bytes, mut body: BodyDataStream) -> (Upload, impl Future<Output = Option<BodyDataStream>>) {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let send = async move {
            loop {
                let chunk = body.next().await.transpose().map_err(io::Error::other);
                let is_last = !matches!(chunk, Ok(Some(_)));
                if sender.send(chunk).await.is_err() || is_last {
                    return (!is_last).then_some(body);
                }
            }
        };
        (Upload { chunks, chunk: start, is_complete: false }, send)
    }
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() && !self.is_complete {
            let chunk = self.chunks.blocking_recv().ok_or_else(|| io::Error::other("the upload was interrupted"))??;
            (self.is_complete, self.chunk) = (chunk.is_none(), chunk.unwrap_or_default());
        }
        let length = buffer.len().min(self.chunk.len());
        buffer[..length].copy_from_slice(&self.chunk.split_to(length));
        Ok(length)
    }
}

/// Whether this member is taking a scheduled backup. Other members wait for their turn.
async fn backup_phase_show(backups: Extension<Arc<Backups>>) -> ApiResponse<BackupPhase> {
    ApiResponse(backups.local.phase())
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[test]
    fn only_the_end_of_the_body_ends_an_upload() {
        let rest = || stream::iter([io::Result::Ok("b")]);
        let read = |body: Body| {
            let (mut upload, send) = Upload::of("a".into(), body.into_data_stream());
            // Cancels a sender that waits.
            drop(send.now_or_never());
            io::read_to_string(&mut upload).map_err(|error| error.to_string())
        };
        assert_eq!(read(Body::from_stream(rest())).unwrap(), "ab");
        assert_eq!(read(Body::from_stream(rest().chain(stream::pending()))).unwrap_err(), "the upload was interrupted");
    }
}
