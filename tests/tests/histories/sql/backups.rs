//! A client that takes backups. A backup is one moment with all acknowledged writes, so it counts as a transaction that
//! reads.

use std::time::Duration;

use flate2::read::GzDecoder;
use microcluster_client::{Client, Error};
use rusqlite::{Connection, OptionalExtension};

use super::history::{Step, TABLES, Transaction, elements};
use super::observations::Notes;
use super::workload::present_lists;
use crate::histories::clients::{Outcome, Session};

const PAUSE_MAX: Duration = Duration::from_secs(1);
/// So many pauses lie between two backups.
const PAUSES: usize = 12;

pub async fn take(mut session: Session) -> Notes {
    let mut notes = Notes::default();
    for pause in 1.. {
        if !session.continues(PAUSE_MAX).await {
            break;
        }
        if pause % PAUSES != 1 {
            continue;
        }
        let (member, lists) = (session.next_member(), present_lists(&session.run));
        if let (span, Outcome::Done, Some(archive)) = session.observe(download(&member)).await {
            let steps = tokio::task::spawn_blocking(move || read(&archive, &lists)).await.unwrap();
            let client = session.number;
            notes.history.push(Transaction { client, span, outcome: Outcome::Done, may_be_old: false, steps });
            notes.backups += 1;
        }
    }
    notes
}

async fn download(member: &Client) -> Result<Vec<u8>, Error> {
    let (mut stream, mut archive) = (member.backup(false).await?, Vec::new());
    while let Some(chunk) = stream.next().await {
        archive.extend_from_slice(&chunk?);
    }
    Ok(archive)
}

/// Reads lists from the database in a backup.
fn read(archive: &[u8], names: &[String]) -> Vec<Step> {
    let dir = tempfile::tempdir().unwrap();
    tar::Archive::new(GzDecoder::new(archive)).unpack(dir.path()).expect("a whole backup");
    let database = Connection::open(dir.path().join("state.db")).unwrap();
    let mut steps = Vec::new();
    for table in TABLES {
        for name in names {
            let sql = format!("SELECT elements FROM {table} WHERE list = ?1");
            let text: Option<String> = database.query_row(&sql, [name], |row| row.get(0)).optional().unwrap();
            let found = text.as_deref().map(elements).unwrap_or_default();
            steps.push(Step::Read { list: format!("{table} {name}"), found });
        }
    }
    steps
}
