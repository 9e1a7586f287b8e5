//! A listener's limits: the number of concurrent clients, and the timeout for each step.

use std::time::Duration;

/// The maximum size of a request head.
pub(super) const HEAD_BYTES_MAX: u32 = 64 << 10;
const _: () = assert!(HEAD_BYTES_MAX as usize > crate::api::FORWARDING_HEADER_BYTES);
/// The longest pause in an upload that is discarded after its response.
pub(super) const LINGER_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Clients may send this much on an HTTP/2 stream before they know the server's settings.
const STREAM_WINDOW_MIN: u32 = 64 << 10;
/// The connections and the handshakes of one listener may each use one eighth of the files that the process may open.
const SHARE: u64 = 8;
/// A listener has one connection for so many bytes of the memory budget. The buffers of TLS and HTTP need about half.
const CONNECTION_BYTES: usize = 64 << 10;
/// Clients with a token are unauthenticated until their first request. So many of them can connect at the same moment,
/// however small the memory budget is.
const BURST_MIN: usize = 512;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Concurrent connections of clients, including WebSockets. Members have as many again.
    pub connections: usize,
    /// Connections for health checks and status while the client's pool is full.
    pub reserve: usize,
    /// Additional connections on the cluster and pre-init addresses for clients without a member certificate.
    pub unauthenticated_clients: usize,
    /// Concurrent TLS handshakes. At the limit, a new handshake aborts the oldest one.
    pub handshakes: usize,
    /// How long a TLS handshake may take. In a burst, each waits for all the others, in the client and in the server.
    pub handshake: Duration,
    /// How long the head of a request may take, and how long a connection may be idle.
    pub head: Duration,
    /// The same for unauthenticated clients.
    pub unauthenticated_head: Duration,
    /// How long a body may take, unless it keeps arriving.
    pub body: Duration,
    /// How long a write may wait for the client to read.
    pub stall: Duration,
    /// After this time, an unauthenticated connection accepts no more requests.
    pub unauthenticated_age: Duration,
    /// Requests at the same time on one HTTP/2 connection.
    pub streams: u32,
    /// How much of an HTTP/2 request body may arrive before its handler reads it.
    pub stream_window: u32,
    /// How many unauthenticated requests of one connection are handled concurrently. The others wait.
    pub unauthenticated_streams: usize,
    /// Whether an HTTP/1 client that has closed its sending side still gets its response. Otherwise that cancels the
    /// request, which frees the resources of long requests whose clients are gone.
    pub allows_half_close: bool,
}

impl Limits {
    /// The limits of one listener, by the limit of open files. Its clients can never use up all files, so that members
    /// and operators can still connect to the other listeners.
    pub fn within(files: Option<u64>) -> Limits {
        let all = Limits::default();
        let share = files.and_then(|files| usize::try_from(files / SHARE).ok()).unwrap_or(usize::MAX).max(1);
        Limits {
            connections: all.connections.min(share),
            reserve: all.reserve.min(share.div_ceil(4)),
            unauthenticated_clients: all.unauthenticated_clients.min(share),
            handshakes: all.handshakes.min(share),
            ..all
        }
    }

    /// The limits of the address of a member, which has two shares for users.
    pub fn of_members(files: Option<u64>) -> Limits {
        let Limits { connections, .. } = Limits::within(files.map(|files| files.saturating_mul(2)));
        Limits { connections, ..Limits::within(files) }
    }

    /// With no more connections than suit a memory budget of this size.
    pub fn for_memory(self, bytes: usize) -> Limits {
        let connections = bytes / CONNECTION_BYTES;
        let burst = (connections / 4).max(BURST_MIN);
        // The unread bodies of a whole connection then fit into its client's share.
        let window = u32::try_from(bytes / 4).unwrap_or(u32::MAX) / self.streams.max(1);
        Limits {
            stream_window: self.stream_window.min(window.max(STREAM_WINDOW_MIN)),
            connections: self.connections.min(connections),
            unauthenticated_clients: self.unauthenticated_clients.min(burst),
            handshakes: self.handshakes.min(burst),
            ..self
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 16_384,
            reserve: 64,
            unauthenticated_clients: 2048,
            handshakes: 2048,
            handshake: Duration::from_secs(30),
            head: Duration::from_mins(1),
            unauthenticated_head: Duration::from_secs(10),
            body: Duration::from_secs(30),
            stall: Duration::from_mins(1),
            unauthenticated_age: Duration::from_mins(1),
            streams: microcluster_client::internal::STREAMS_PER_CONNECTION,
            stream_window: 1 << 20,
            unauthenticated_streams: 8,
            allows_half_close: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_may_use_a_share_of_the_files() {
        let taken = |Limits { connections, unauthenticated_clients, handshakes, .. }: Limits| {
            (connections, unauthenticated_clients, handshakes)
        };
        let within = |files| taken(Limits::within(files));
        assert_eq!(within(Some(1024)), (128, 128, 128));
        assert_eq!(within(Some(1 << 20)), (16_384, 2048, 2048));
        assert_eq!(within(None), (16_384, 2048, 2048), "there is no limit");
        assert_eq!(within(Some(0)), (1, 1, 1));
        assert_eq!(taken(Limits::of_members(Some(1024))), (256, 128, 128));
        assert_eq!(taken(Limits::within(None).for_memory(1 << 30)), (16_384, 2048, 2048));
        assert_eq!(taken(Limits::within(None).for_memory(256 << 20)), (4096, 1024, 1024));
        assert_eq!(taken(Limits::within(None).for_memory(64 << 20)), (1024, 512, 512));
    }
}
