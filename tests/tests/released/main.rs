//! Compatibility with released versions: their stored state, its conversion, and the rolling upgrade from the last one.
//!
//! `tests/released/COMMIT` holds the state that the daemons of a commit wrote, and never changes. 4ca4af6 is version
//! 0.1.0, 8040838 is 0.1.1, 38a733a is 0.1.2, ac453d1 is 0.1.3, 1267e06 is 0.1.4, 776816e is 0.1.6, 735678b is
//! 0.1.12, f2af619 is 0.1.13, aa50baa is 0.1.14, 4a6f103 is 0.1.15, 36f5300 is 0.1.16, ea7dd92 is 0.1.17, 254b514 is
//! 0.1.18, and 847edbf is 0.2.0. The other releases have no directory: 69484e0 is 0.1.5, a8d61b9 is 0.1.7, a15121c is
//! 0.1.8, e9f4f1a is 0.1.9, 152dc77 is 0.1.10, and bc452a4 is 0.1.11.

mod api_server;
mod bucket;
mod conversion;
mod health;
mod keyed_requests;
mod manifest;
mod modules;
mod programs;
mod rolling_upgrade;
mod state;
mod transactions;
mod users;
