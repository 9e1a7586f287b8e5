//! Passes a request on to the member that has to serve it. `leader_forwarding`, `target_forwarding` and
//! `read_forwarding` choose the member, and `proxy` carries the request there.
//!
//! | traffic between two members | connections |
//! |---|---|
//! | Raft | its own |
//! | the cluster's calls, and an application's peer calls | the `Client`'s HTTP/2 pool |
//! | forwarded core requests, such as joins | an HTTP/2 pool of their own |
//! | an application's forwarded requests | another HTTP/2 pool |
//! | forwarded WebSockets and other upgrades | one HTTP/1.1 connection each |
//!
//! The streams of a pool cannot block each other: the connection's window is larger than all streams' windows together,
//! and the pool opens another connection before one runs out of streams.
//!
//! A stream's window limits both its throughput and the memory of an unread response. The first 16 streams to a member
//! have 1 MiB each. Further ones have 64 KiB, which allows about 60 MB/s at a round trip of 1 ms, but only 1.3 MB/s at
//! 50 ms.
//!
//! The receiver gives forwarded traffic at most half of its connection slots for members.
//!
//! The pools exist because one connection for each request would cost a handshake and a descriptor for each long poll.
//!
//! For the leader, the proxy records a body of up to 1 MiB, so that it can send the request again after a member has
//! responded that it no longer leads.
//!
//! | who waits | mechanism | gives up after |
//! |---|---|---|
//! | a request for a target or a former leader | pings on the Raft connection, shared by all requests | about 1 s |
//! | a `Client`, and the proxy's streams | HTTP/2 pings, whose timer restarts while data moves | 8 s |
//! | a listener, for a member | the same | 40 s |
//! | a listener, for other clients | TCP keepalive, because a slow reader replies late to pings | 40 s |

pub(crate) mod chunk_framing;
pub(crate) mod disconnect_notice;
pub(crate) mod leader_forwarding;
pub(crate) mod origin;
pub(crate) mod proxy;
pub(crate) mod read_forwarding;
mod replay;
pub(crate) mod target_forwarding;
