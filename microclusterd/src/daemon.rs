//! The flags, logging setup and main loop of `microclusterd`, for reuse in an application's own daemon.
//!
//! An application without a command line of its own can depend on `microclusterd-options` instead, which builds faster.

#[cfg(any(test, not(feature = "apiserver")))]
mod absent_flags;
mod address_space;
#[cfg(feature = "apiserver")]
mod api_server;
mod demo;
mod reference;

pub(crate) use demo::DemoDaemon;
use microclusterd_options::switch;
pub(crate) use microclusterd_options::value_parsers::{positive, voters};
#[doc(inline)]
pub use microclusterd_options::{Options, parse};
#[cfg(all(test, feature = "apiserver"))]
pub(crate) use reference::Microclusterd;
pub use reference::main;
