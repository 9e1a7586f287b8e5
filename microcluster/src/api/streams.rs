//! Long-lived responses: server-sent events, watches and WebSockets.

pub(crate) mod file_ranges;
pub(crate) mod stream_shutdown;
pub(crate) mod websocket_close;
pub(super) mod websocket_frames;
