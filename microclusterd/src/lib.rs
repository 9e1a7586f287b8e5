//! The reference daemon and `microctl`, as a library for an application's own binaries.
//!
//! [`daemon::Options`] provides the daemon's flags. [`cli::Command`] provides the commands that every microcluster
//! daemon supports. An application flattens it into its own clap parser and runs it with a [`cli::Context`]:
//!
//! ```no_run
//! use clap::{Parser, Subcommand};
//! use microclusterd::cli;
//!
//! #[derive(Parser)]
//! struct ProductCtl {
//!     #[command(flatten)]
//!     context: cli::Context,
//!     #[command(subcommand)]
//!     command: ProductCommand,
//! }
//!
//! #[derive(Subcommand)]
//! enum ProductCommand {
//!     #[command(flatten)]
//!     Cluster(cli::Command),
//!     /// A command that the application adds.
//!     Hello,
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     let product: ProductCtl = cli::parse();
//!     cli::block_on(async move {
//!         match product.command {
//!             ProductCommand::Cluster(command) => command.run(&product.context).await,
//!             ProductCommand::Hello => Ok(println!("hello")),
//!         }
//!     })
//! }
//! ```
//!
//! To add a command to a built-in group, such as `cluster`, use [`cli::Merged`].

#[cfg(not(feature = "apiserver"))]
mod absent_feature;
pub mod cli;
pub mod daemon;

use microcluster::escape;

#[cfg(feature = "mimalloc")]
use libmimalloc_sys as _;
