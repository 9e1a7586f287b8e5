//! `microctl operations`: the records of an application's tracked requests.

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use microcluster_client::{Client, OperationRecord, OperationState};

use crate::cli::terminal::confirmation::{confirm, is_asking};
use crate::cli::terminal::output::{Field, Listing, Output, note, tell, whole_seconds};
use crate::cli::terminal::waiting;
use crate::cli::{Context, Running, supervised};

/// The arguments of `operations`. An application adds them to its own commands, under any name.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Running operations come first. Users other than admins see only their own.

Every state but `running` is final, so a request with the same key does not run again. `finished`: the handler has \
responded with this status. `interrupted`: it may have done any part of its work. `undone`: a restore has removed \
its write. `possibly undone`: a restore has brought tables that may lack its write.")]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Show only the operation with this idempotency key; fails if there is none
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Maximum number of operations
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Ask the handler of a running operation to stop
    ///
    /// The operation keeps its lock until the handler returns, and a handler may ignore the request. Users other than
    /// admins can cancel only their own operations.
    Cancel {
        /// ID of the operation
        id: u64,
    },
    /// Mark a running operation as interrupted, and free its lock
    ///
    /// Its handler can no longer write to the database. It is asked to stop, but it and its programs may continue, so
    /// first make sure that they can do no harm.
    Abandon {
        /// ID of the operation
        id: u64,
    },
    /// Delete the records of a caller's finished operations, to make room below its limit
    ///
    /// A request whose record is deleted runs again if its client repeats it. The records of running and interrupted
    /// operations stay.
    Delete {
        /// The caller, as `status` names it: 'user NAME', members, anonymous or 'client DIGEST'
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        owner: String,
        /// Delete only those that finished at least this long ago [default: all]
        #[arg(long, value_name = "DURATION", value_parser = crate::daemon::positive)]
        older_than: Option<Duration>,
        /// Delete them without confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

impl Arguments {
    /// Runs the command and prints its result.
    ///
    /// # Errors
    /// Returns a human-readable error if the command fails.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> Running<'_> {
        Box::pin(supervised(context, Some(waiting::CLUSTER), async { self.execute(&context.client()?).await }))
    }

    async fn execute(self, client: &Client) -> anyhow::Result<()> {
        match &self.command {
            None => return self.list(client).await,
            Some(Command::Cancel { id }) => {
                let OperationRecord { request, member, .. } = client.cancel_operation(*id).await?;
                tell(&format!("{request} on {member} is asked to stop; `microctl operations` shows when it has"));
            }
            Some(Command::Abandon { id }) => {
                let OperationRecord { request, member, .. } = client.abandon_operation(*id).await?;
                tell(&format!("{request} on {member} is recorded as interrupted"));
            }
            Some(Command::Delete { owner, older_than, yes }) => {
                if is_asking(*yes) {
                    confirm(&format!("The finished requests of {owner} will run again if they are repeated.")).await?;
                }
                let count = client.delete_operations(owner, older_than.unwrap_or_default()).await?;
                tell(&format!("deleted {count} of the records of {owner}"));
            }
        }
        Ok(())
    }

    async fn list(self, client: &Client) -> anyhow::Result<()> {
        let list = client.operations(self.key.as_deref(), self.limit).await?;
        if let Some(key) = self.key.filter(|_| list.operations.is_empty()) {
            bail!("no operation has the key {key}: the request has not started, or its record has expired");
        }
        self.output.format.print(&list.operations, |operations| listing(operations))?;
        if list.is_truncated {
            note(&format!("Only {} operations are shown; use --limit or --key for others.", self.limit));
        }
        Ok(())
    }
}

fn listing(operations: &[OperationRecord]) -> Listing {
    let mut listing = Listing::new(["ID", "REQUEST", "CALLER", "MEMBER", "STARTED", "LOCK", "KEY", "STATE"]);
    for operation in operations.iter().cloned() {
        let state = state(&operation);
        let OperationRecord { id, request, caller, member, started_at, lock, key, .. } = operation;
        let [lock, key] = [lock, key].map(Option::unwrap_or_default);
        let texts = [id.to_string(), request, caller, member, whole_seconds(started_at), lock, key];
        listing.row(texts.into_iter().map(Field::new).chain([state]));
    }
    listing
}

fn state(operation: &OperationRecord) -> Field {
    let progress = operation.progress.as_ref().map(|progress| format!("; {progress}")).unwrap_or_default();
    let cancellation = if operation.cancel_requested_at.is_some() { "; cancellation requested" } else { "" };
    match (operation.state, operation.status, &operation.cause) {
        (OperationState::Running, ..) => Field::new(format!("running{progress}{cancellation}")),
        (OperationState::Undone, ..) => Field::bad("undone by a restore"),
        (OperationState::PossiblyUndone, ..) => Field::bad("possibly undone by a restore"),
        // A handler that succeeds need not report its last step.
        (_, Some(status @ ..400), _) if cancellation.is_empty() => Field::good(format!("finished: {status}")),
        (_, Some(status @ ..400), _) => Field::new(format!("finished: {status}{progress}{cancellation}")),
        (_, Some(status), _) => Field::bad(format!("finished: {status}{progress}{cancellation}")),
        (_, _, Some(cause)) => Field::bad(format!("interrupted: {cause}{progress}{cancellation}")),
        _ => Field::new("unknown"),
    }
}
