//! Every setting of `h2`.
//!
//! `h2` closes the whole connection when one of several limits is exceeded. The listener cannot raise these limits for
//! trusted clients, because they are fixed at the handshake, before a client has sent its token. So it keeps `h2` from
//! reaching them. All clients of the control socket and of additional servers count as admitted.
//!
//! | setting | anonymous | admitted | member |
//! |---|---|---|---|
//! | concurrent streams | 256, of which 8 run | 256 | 256 |
//! | window of a stream | 1/1024 of the memory budget, from 64 KiB to 1 MiB | the same | the same |
//! | window of the connection | 1 MiB | unlimited | unlimited |
//! | request headers | 64 KiB | 64 KiB | 128 KiB |
//! | requests that are cancelled before they start | 256 | unlimited | unlimited |
//! | streams with protocol errors | 1,024 | 1,024 | unlimited |

use std::time::Duration;

use h2::server::Builder;
use microcluster_client::internal::WINDOW_MAX;

use crate::api::listener::limits::{HEAD_BYTES_MAX, Limits};

/// The most bytes that `h2` reads before the listener collects the new streams and frames. `h2` closes the whole
/// connection if too many are uncollected, and this limit keeps every client below that point.
pub(super) const ROUND_BYTES: usize = 16 << 10;
/// What all request bodies of an unauthenticated connection share.
const ANONYMOUS_WINDOW: u32 = 1 << 20;
pub(super) const FRAME_HEAD_BYTES: usize = 9;
/// `h2` counts this much for a tiny DATA frame, against half of the connection's window.
const FRAME_OVERHEAD_BYTES: usize = 256;
const _: () = assert!(ROUND_BYTES / FRAME_HEAD_BYTES * FRAME_OVERHEAD_BYTES < ANONYMOUS_WINDOW as usize / 2);

/// On an admitted connection, the connection's window is so large that no stream waits for another.
pub(super) fn connection_window(is_admitted: bool) -> u32 {
    if is_admitted { WINDOW_MAX } else { ANONYMOUS_WINDOW }
}

pub(super) fn builder(limits: &Limits, is_member: bool, is_admitted: bool) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(limits.streams)
        .initial_window_size(limits.stream_window)
        .initial_connection_window_size(connection_window(is_admitted))
        // A member adds the caller and its certificates.
        .max_header_list_size(if is_member { 2 * HEAD_BYTES_MAX } else { HEAD_BYTES_MAX })
        // The protocol's defaults. Larger frames would delay other streams, and a larger table costs every connection.
        .max_frame_size(16 << 10)
        .header_table_size(4 << 10)
        // Per stream. These chunks count against the memory budget until they are written.
        .max_send_buffer_size(400 << 10)
        .max_pending_accept_reset_streams(ROUND_BYTES / FRAME_HEAD_BYTES)
        // Frames that were on their way when the daemon reset their stream must not count as errors.
        .max_concurrent_reset_streams(limits.streams as usize)
        .reset_stream_duration(Duration::from_secs(10))
        // Protocol errors, over the connection's lifetime. A member relays those of many clients.
        .max_local_error_reset_streams((!is_member).then_some(1024));
    builder
}
