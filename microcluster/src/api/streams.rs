//! Long-lived responses: server-sent events, watches and WebSockets.

pub(super) mod file_ranges;
pub(super) mod server_sent_events;
pub(super) mod stream_shutdown;
pub(super) mod websocket_close;
pub(super) mod websocket_frames;
