//! A bootstrap that restores a file. Both are one request, so that a failure leaves no empty cluster behind.

use axum::Extension;
use axum::body::BodyDataStream;
use axum::extract::Request;
use bytes::Bytes;
use futures_util::StreamExt;
use microcluster_client::{ControlRequest, RestoreReport};
use tokio::sync::oneshot;

use crate::api::context::RequestContext;
use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, post};
use crate::api::envelope::ApiResponse;
use crate::api::extract::{Flags, parse_object};
use crate::daemon::routes::control::initialise;
use crate::error::{Error, Result};
use crate::modules::backup::routes::{ACCEPT_DEFINITIONS, ACCEPT_REPEATED_NUMBERS, Upload, restore_options};
use crate::state::{InitialRestore, State};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Control.routes([post("/core/control/restore", "Bootstrap a cluster from a file", daemon_restore)
        .on_socket()
        .allowed_before_init()
        .body_limit(usize::MAX)
        .details(
            "The body is the JSON of a bootstrap for `/core/control` on one line, followed by a backup, an SQLite \
                 file or an SQL script. A corrupt backup is rejected before any hook runs. If the restore fails \
                 later, the bootstrap is rolled back.",
        )
        .flag("users", "Also restore a backup's users and the cluster certificate that they trust.")
        .flag("members", "Keep a backup's settings of placement, and its members' labels and roles by their names.")
        .query("schema_version", "The number of migrations that an SQLite file or SQL script already has.")
        .query("accept_change", "The IDs of edited migrations that the error of a restore names, with commas.")
        .flag("accept_definitions", ACCEPT_DEFINITIONS)
        .flag("accept_repeated_numbers", ACCEPT_REPEATED_NUMBERS)
        .flag("before_hook", "`1`: let `post_bootstrap` change restored rows. `0`: restore after that hook.")
        .fails(400, "The request is invalid, or the file cannot be restored.")
        .fails(409, "The daemon is already initialised, the address is in use, or the file conflicts.")])
}

/// The body is the request for a bootstrap on one line, followed by the file.
async fn daemon_restore(
    state: State,
    flags: Flags,
    Extension(context): Extension<RequestContext>,
    request: Request,
) -> Result<ApiResponse<RestoreReport>> {
    let mut body = request.into_body().into_data_stream();
    let (line, start) = first_line(&mut body).await?;
    let (upload, send) = Upload::of(start, body);
    context.tasks.spawn("upload", async move {
        // Keep reading after a rejection, because the client could not read the response from a closed connection.
        if let Some(mut rest) = send.await {
            while let Some(Ok(_)) = rest.next().await {}
        }
    });
    let request: ControlRequest = parse_object(&line)?;
    if !request.bootstrap {
        return Err(Error::bad_request("only a bootstrap can restore a file; set bootstrap to true"));
    }
    let (report, reported) = oneshot::channel();
    let options = restore_options(&flags)?;
    let restore = InitialRestore { source: Box::new(upload), options, report };
    initialise(state, request, parse_object(&line)?, Some(restore)).await?;
    reported.await.map(ApiResponse).map_err(|_| Error::internal("the bootstrap has not restored the file"))
}

/// Returns the first line, and the bytes that were read beyond it.
async fn first_line(body: &mut BodyDataStream) -> Result<(Vec<u8>, Bytes)> {
    let mut line = Vec::new();
    while line.len() <= CONTROL_BODY_MAX
        && let Some(chunk) = body.next().await
    {
        let mut chunk = chunk.map_err(|e| Error::bad_request(format!("cannot read the request: {e}")))?;
        let end = chunk.iter().position(|byte| *byte == b'\n');
        line.extend_from_slice(&chunk.split_to(end.map_or(chunk.len(), |end| end + 1)));
        if end.is_some() && line.len() <= CONTROL_BODY_MAX {
            return Ok((line, chunk));
        }
    }
    Err(Error::bad_request(format!(
        "the body must start with the request for the bootstrap, as one line of at most {CONTROL_BODY_MAX} bytes"
    )))
}
