//! `microctl bench`: benchmarks a running cluster through the control socket, and measures the disk for comparison.

mod connection;
mod disk;
mod report;

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use microcluster_client::{Client, Consistency, Server, SqlRequest};
use microcluster_db::internal::support::tasks::blocking;
use serde_json::{Value, json};

use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{Format, tell};
use crate::cli::terminal::signals::Interruption;
use connection::Connection;
use report::{Report, Stats};

/// The table of the bench, dropped at the end, also after a signal.
const TABLE: &str = "microctl_bench";
/// The timeout for the last responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Rows that the reads choose from.
const ROWS: i64 = 1_000;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Workload to run; can be repeated [default: all]
    #[arg(short, long, value_enum, value_name = "WORKLOAD")]
    workload: Vec<Workload>,
    /// Number of concurrent clients, each with its own connection
    #[arg(short, long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    clients: u16,
    /// Duration of each workload, in seconds
    #[arg(short, long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=3600))]
    seconds: u16,
    /// Size of each row's payload, in bytes
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    size: u32,
    /// Busy-poll briefly for each response, to exclude the client's wake-up latency; needs a dedicated CPU core
    #[arg(long)]
    busy_poll: bool,
    /// Output format: table or json
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT", hide_possible_values = true)]
    format: Format,
}

/// The operation that each client repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Insert one row
    Insert,
    /// Read one row by primary key from the local replica
    SelectLocal,
    /// Read one row by primary key with a linearizable read
    SelectLinearizable,
    /// Update one row and insert another in one transaction
    Transaction,
    /// Read a row and write it back in an SDK transaction; clients use different rows
    ReadModifyWrite,
    /// The same, with all clients contending for one row
    HotRow,
}

impl Workload {
    fn name(self) -> &'static str {
        match self {
            Workload::Insert => "insert",
            Workload::SelectLocal => "select-local",
            Workload::SelectLinearizable => "select-linearizable",
            Workload::Transaction => "transaction",
            Workload::ReadModifyWrite => "read-modify-write",
            Workload::HotRow => "hot-row",
        }
    }

    /// The path and the body of the `n`th request.
    fn request(self, n: i64, text: &str) -> serde_json::Result<(Cow<'static, str>, Vec<u8>)> {
        let increment = |row: i64| Ok((format!("/core/control/bench?row={row}").into(), Vec::new()));
        let by_key = || {
            SqlRequest::new(format!("SELECT text FROM {TABLE} WHERE id = ?1"))
                .with_parameters(vec![json!(n % ROWS + 1)])
        };
        let request = match self {
            Workload::ReadModifyWrite => return increment(n % ROWS + 1),
            Workload::HotRow => return increment(1),
            Workload::Insert => SqlRequest::new(format!("INSERT INTO {TABLE}(n, text) VALUES (?1, ?2)"))
                .with_parameters(vec![json!(n), Value::from(text)]),
            Workload::SelectLocal => by_key().with_consistency(Consistency::Local),
            Workload::SelectLinearizable => by_key(),
            Workload::Transaction => SqlRequest::new(format!(
                "UPDATE {TABLE} SET n = {n} WHERE id = {}; INSERT INTO {TABLE}(n, text) VALUES ({n}, '{text}')",
                n % ROWS + 1
            )),
        };
        Ok(("/core/internal/sql".into(), serde_json::to_vec(&request)?))
    }
}

impl Arguments {
    pub async fn run(self, client: &Client, state_dir: Option<PathBuf>) -> anyhow::Result<()> {
        if !matches!(self.format, Format::Table | Format::Json) {
            bail!(Usage::new("bench supports only the table and json formats"));
        }
        let text = "x".repeat(self.size as usize);
        let mut interruption = Interruption::listen()?;
        // Not interrupted, because the table could come into being after it was dropped.
        prepare(client, &text).await?;
        let measured = interruption.unless(self.measure(client, state_dir, &text)).await;
        let drop_table = SqlRequest::new(format!("DROP TABLE IF EXISTS {TABLE}"));
        let dropped = interruption.unless(client.sql(&drop_table)).await;
        let report = measured.transpose()?;
        let is_left = || format!("could not drop the benchmark table; run `microctl sql \"DROP TABLE {TABLE}\"`");
        dropped.with_context(is_left)?.with_context(is_left)?;
        let report = report.context("the benchmark was interrupted; its table was dropped")?;
        self.format.print(&report, Report::listing)
    }

    async fn measure(&self, client: &Client, state_dir: Option<PathBuf>, text: &str) -> anyhow::Result<Report> {
        let disk = match state_dir {
            Some(dir) => Some(blocking("disk benchmark", move || disk::measure(&dir)).await??),
            None => None,
        };
        let mut workloads = Vec::new();
        let chosen = if self.workload.is_empty() { Workload::value_variants() } else { &self.workload };
        for workload in chosen {
            tell(&format!("{} with {} clients for {} s …", workload.name(), self.clients, self.seconds));
            workloads.push(self.load(client, *workload, text).await?);
        }
        let Arguments { clients, seconds, size, busy_poll, .. } = *self;
        Ok(Report { clients, seconds, size, busy_poll, workloads, disk })
    }

    async fn load(&self, client: &Client, workload: Workload, text: &str) -> anyhow::Result<Stats> {
        let counter = Arc::new(AtomicI64::new(0));
        let Server::Unix(socket) = client.server().clone() else { bail!("bench needs the local control socket") };
        let started = Instant::now();
        let deadline = started + Duration::from_secs(self.seconds.into());
        let mut clients = tokio::task::JoinSet::new();
        for _ in 0..self.clients {
            let (socket, counter, text) = (socket.clone(), Arc::clone(&counter), text.to_owned());
            let busy_poll = self.busy_poll;
            clients.spawn(async move {
                let work = one_client(&socket, busy_poll, workload, &counter, &text, deadline);
                tokio::time::timeout_at((deadline + RESPONSE_TIMEOUT).into(), work)
                    .await
                    .context("the daemon is not responding")?
            });
        }
        let mut latencies = Histogram::<u64>::new(3)?;
        let (mut errors, mut first_error) = (0, None);
        while let Some(done) = clients.join_next().await {
            let done = done??;
            latencies.add(&done.latencies)?;
            errors += done.errors;
            first_error = first_error.or(done.first_error);
        }
        Ok(Stats::new(workload.name(), &latencies, started.elapsed(), errors, first_error))
    }
}

/// The measurements of one client.
struct Done {
    /// In microseconds.
    latencies: Histogram<u64>,
    errors: u64,
    first_error: Option<String>,
}

async fn one_client(
    socket: &Path,
    busy_poll: bool,
    workload: Workload,
    counter: &AtomicI64,
    text: &str,
    deadline: Instant,
) -> anyhow::Result<Done> {
    let mut done = Done { latencies: Histogram::new(3)?, errors: 0, first_error: None };
    let mut connection = Connection::open(socket, busy_poll).await?;
    while Instant::now() < deadline {
        let (path, body) = workload.request(counter.fetch_add(1, Ordering::Relaxed), text)?;
        let started = Instant::now();
        let response = connection.post(&path, &body).await;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        let error = match response {
            Ok(Ok(())) => {
                done.latencies.record(micros)?;
                continue;
            }
            Ok(Err(rejected)) => rejected,
            Err(error) => {
                connection = Connection::open(socket, busy_poll).await?;
                error.to_string()
            }
        };
        done.errors += 1;
        done.first_error.get_or_insert(error);
        // Avoids a tight loop when the daemon rejects every request.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(done)
}

async fn prepare(client: &Client, text: &str) -> anyhow::Result<()> {
    let create =
        format!("DROP TABLE IF EXISTS {TABLE}; CREATE TABLE {TABLE}(id INTEGER PRIMARY KEY, n INTEGER, text TEXT)");
    client.sql(&SqlRequest::new(create)).await.context("cannot create the benchmark table")?;
    let rows = format!(
        "WITH RECURSIVE row(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM row WHERE n < {ROWS})
         INSERT INTO {TABLE}(n, text) SELECT n, ?1 FROM row"
    );
    client.sql(&SqlRequest::new(rows).with_parameters(vec![Value::from(text)])).await?;
    Ok(())
}
