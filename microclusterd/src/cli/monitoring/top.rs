//! `microctl top`: a live view of the members, with replication lag, throughput and resource usage.

pub(crate) mod sample;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use microcluster::diagnosis::bytes;
use microcluster_client::{Client, Member, Name, Timestamp};

use self::sample::{Sample, samples};
use crate::cli::parse_duration;
use crate::cli::terminal::exit_code::one_line;
use crate::cli::terminal::output::{Field, Listing, Look, print_unescaped};
use crate::escape;

/// Time between the first two looks, because rates need two.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Shows a second screen without a cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
/// Shows the first screen as it was.
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
/// Clears the screen, and puts the cursor into its first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// A live view of the members, with replication lag, throughput and resource usage.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Refresh interval
    #[arg(short, long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    interval: Duration,
    /// Exit after this many updates [default: run until Ctrl-C]
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<usize>,
}

impl Arguments {
    pub(crate) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let is_live = self.count.is_none() && io::stdout().is_terminal();
        if is_live {
            print_unescaped(ENTER.as_bytes())?;
        }
        let ended = tokio::select! {
            shown = self.show(client, is_live) => shown,
            // Without this the second screen would stay.
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
        if is_live {
            print_unescaped(LEAVE.as_bytes())?;
        }
        ended
    }

    async fn show(&self, client: &Client, is_live: bool) -> anyhow::Result<()> {
        let mut before = samples(client, &client.cluster_members().await?).await;
        tokio::time::sleep(FIRST_INTERVAL.min(self.interval)).await;
        let mut shown = 0;
        loop {
            let text = match client.cluster_members().await {
                Ok(members) => {
                    let now = samples(client, &members).await;
                    let text = frame(&members, &before, &now);
                    before = now;
                    text
                }
                // The daemon may start again.
                Err(error) if is_live => format!("{}\n", escape::line(&one_line(&error.into()))),
                Err(error) => return Err(error.into()),
            };
            let screen =
                if is_live { format!("{CLEAR}{}Press Ctrl-C to exit.", fitting(&text, terminal_rows())) } else { text };
            print_unescaped(screen.as_bytes())?;
            shown += 1;
            if self.count.is_some_and(|count| shown >= count) {
                return Ok(());
            }
            tokio::time::sleep(self.interval.max(INTERVAL_MIN)).await;
        }
    }
}

/// The height of the terminal.
fn terminal_rows() -> usize {
    terminal_size::terminal_size().map_or(usize::MAX, |(_, height)| height.0.into())
}

/// The lines that fit the terminal in addition to the last one. The first lines would scroll away otherwise.
fn fitting(text: &str, rows: usize) -> String {
    let lines: Vec<_> = text.lines().collect();
    if lines.len() < rows {
        return text.to_owned();
    }
    let shown = rows.saturating_sub(2);
    let left_out = lines.len() - shown;
    format!("{}\n… and {left_out} more lines. ", lines[..shown].join("\n"))
}

fn frame(members: &[Member], before: &BTreeMap<Name, Sample>, now: &BTreeMap<Name, Sample>) -> String {
    let leader = now.iter().find(|(_, sample)| sample.is_leader);
    let newest = now.values().map(|sample| sample.last_index).fold(0.0, f64::max);
    let mut listing = Listing::new(["MEMBER", "ROLE", "STATUS", "LAG", "LOG/S", "REQ/S", "SYNC", "CPU", "MEMORY"]);
    for member in members {
        let sample = now.get(&member.name);
        let role = if sample.is_some_and(|sample| sample.is_leader) { "leader" } else { member.role.as_str() };
        let status = Field::status(member.status, member.status.as_str().to_lowercase());
        let mut row = vec![Field::new(member.name.as_str()), Field::new(role), status];
        let rates = before.get(&member.name).zip(sample).map(|(before, now)| now.since(before));
        let field = |text: Option<String>| Field::new(text.unwrap_or_else(|| "-".to_owned()));
        row.push(field(sample.map(|sample| short(newest - sample.applied_index))));
        row.push(field(rates.as_ref().map(|rates| short(rates.entries))));
        row.push(field(rates.as_ref().map(|rates| short(rates.requests))));
        row.push(field(rates.as_ref().and_then(|rates| Some(milliseconds(rates.sync_ms?)))));
        row.push(field(rates.as_ref().map(|rates| format!("{:.0}%", rates.processor * 100.0))));
        row.push(field(sample.map(|sample| bytes(sample.memory))));
        listing.row(row);
    }
    let time = Timestamp::now().to_string();
    let time = time.split_once('.').map_or(&*time, |(seconds, _)| seconds);
    let leads = match leader {
        Some((name, sample)) => format!("leader {name}, term {:.0}", sample.term),
        None => "no leader".to_owned(),
    };
    let count = if members.len() == 1 { "1 member".to_owned() } else { format!("{} members", members.len()) };
    format!("{count}, {leads}, {}\n\n{}", time.replace('T', " "), listing.compact(Look::of_stdout()))
}

fn milliseconds(time: f64) -> String {
    if time < 10.0 { format!("{time:.1} ms") } else { format!("{time:.0} ms") }
}

/// A number in few characters.
fn short(number: f64) -> String {
    match number {
        number if number < 99_999.5 => format!("{number:.0}"),
        number if number < 1e8 => format!("{:.0}k", number / 1e3),
        number => format!("{:.0}M", number / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.4, 99_999.0, 123_456.0, 2.5e8].map(short), ["0", "99999", "123k", "250M"]);
    }

    #[test]
    fn a_low_terminal_shows_the_first_members() {
        let text = "3 members\n\nMEMBER\na\nb\nc\n";
        assert_eq!(fitting(text, 7), text);
        assert_eq!(fitting(text, 6), "3 members\n\nMEMBER\na\n… and 2 more lines. ");
    }

    #[test]
    fn a_frame_fits_into_eighty_columns() {
        let member = |name: &str, status: &str| -> Member {
            serde_json::from_value(serde_json::json!({
                "name": name, "address": "10.0.0.1:9000", "certificate": "", "role": "stand-by", "status": status,
                "schema_internal_version": 1, "schema_external_version": 1, "last_heartbeat": "2026-01-31T12:00:00Z",
                "extensions": [], "secret": "",
            }))
            .unwrap()
        };
        let members = [member("rack-17-node-3", "ONLINE"), member("rack-17-node-4", "UNREACHABLE")];
        let sample = |factor: f64| {
            let text = "microcluster_raft_applied_index 90000\nmicrocluster_raft_last_log_index 99999\n\
                 process_resident_memory_bytes 2e9\nmicrocluster_http_request_seconds_count{route=\"/\"} 1000000\n\
                 process_cpu_seconds_total 100\nmicrocluster_log_sync_seconds_sum 50\nmicrocluster_log_sync_seconds_count 100\n";
            BTreeMap::from([("rack-17-node-3".parse().unwrap(), Sample::parse(text).scaled(factor))])
        };
        assert!(frame(&members[..1], &sample(0.5), &sample(1.0)).starts_with("1 member, "));
        let text = frame(&members, &sample(0.5), &sample(1.0));
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
        assert!(text.contains("unreachable  -"), "{text}");
    }
}
