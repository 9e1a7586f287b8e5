//! Logs what is probably a programmer's mistake, but may be intended.

use parking_lot::Mutex;

/// Bounds the memory, because a message may contain a client's input.
const WARNINGS_MAX: usize = 256;

/// Logs each message once per process.
pub fn warn_once(message: String) {
    static WARNED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let mut warned = WARNED.lock();
    if warned.len() < WARNINGS_MAX && !warned.contains(&message) {
        warned.push(message.clone());
        drop(warned);
        tracing::warn!("{message}");
    }
}
