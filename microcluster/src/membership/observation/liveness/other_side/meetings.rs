//! Remembers the daemons that a member has met on the other side of a recovery.
//!
//! They are stored, because `status` must not advise starting one of them after it was stopped. The file is in the
//! database's directory, so a recovery archive, a rebuild or a reset discards it together with the state that it is
//! about.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use microcluster_client::{Address, OtherSideMember};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::Contact;
use crate::error::Chain;
use crate::membership::local::LocalMember;
use crate::membership::tables::members::MemberRow;
use crate::state_dir::{MODE_PUBLIC, read_file, write_file};
use crate::tasks::blocking;

const FILE: &str = "other_side.json";
/// How long a daemon counts as running after a meeting, unless a call shows that it has stopped.
const MEETING_LIFETIME: Duration = Duration::from_secs(30);
const MEETINGS_MAX: usize = 256;

/// `None` until the file is read.
#[derive(Default)]
pub(super) struct Meetings(Mutex<Option<Vec<Meeting>>>);

/// The last meeting with the daemon at one address.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Meeting {
    pub contact: Contact,
    description: OtherSideMember,
    /// Whether the member with its ID responds on this side, at another address.
    is_copy: bool,
    /// `None` if it has stopped since, or this member has.
    #[serde(skip)]
    met_at: Option<Instant>,
}

impl Meeting {
    pub fn new(contact: Contact, description: OtherSideMember) -> Meeting {
        Meeting { contact, description, is_copy: false, met_at: Some(Instant::now()) }
    }

    /// `None` if the daemon has stopped and is not a member, so that no advice concerns it.
    pub fn report(&self, rows: &[MemberRow]) -> Option<OtherSideMember> {
        let mut member = self.description.clone();
        member.is_member = !self.is_copy && rows.iter().any(|row| self.has_identity_of(row));
        member.is_running = self.met_at.is_some_and(|met_at| met_at.elapsed() < MEETING_LIFETIME);
        member.has_quorum &= member.is_running;
        (member.is_member || member.is_running).then_some(member)
    }

    fn has_identity_of(&self, row: &MemberRow) -> bool {
        row.id == self.contact.id && row.identity.name == self.contact.name
    }
}

impl Meetings {
    pub async fn all(&self, local: &LocalMember) -> Vec<Meeting> {
        let mut all = Vec::new();
        self.change(local, |meetings| all.clone_from(meetings)).await;
        all
    }

    pub async fn add(&self, local: &LocalMember, mut meeting: Meeting) {
        let add = |meetings: &mut Vec<Meeting>| {
            meeting.is_copy = meeting.contact.id == local.id && meeting.contact.name == local.name;
            if let Some(known) = meetings.iter_mut().find(|known| known.contact.address == meeting.contact.address) {
                if known.contact == meeting.contact
                    && known.description.recovered_at == meeting.description.recovered_at
                {
                    // A restart loses the evidence.
                    meeting.description.was_recovery_needless |= known.description.was_recovery_needless;
                    meeting.is_copy |= known.is_copy;
                }
                *known = meeting;
            } else if meetings.len() < MEETINGS_MAX {
                tracing::warn!(
                    member = %meeting.contact.name,
                    address = %meeting.contact.address,
                    "a daemon runs on the other side of a quorum recovery; run `microctl status`"
                );
                meetings.push(meeting);
            }
        };
        self.change(local, add).await;
    }

    pub async fn retain(&self, local: &LocalMember, keep: impl Fn(&Meeting) -> bool) {
        self.change(local, |meetings| meetings.retain(keep)).await;
    }

    pub async fn note_stopped(&self, local: &LocalMember, address: Address) {
        let stop = |meetings: &mut Vec<Meeting>| {
            meetings.iter_mut().filter(|it| it.contact.address == address).for_each(|meeting| meeting.met_at = None);
        };
        self.change(local, stop).await;
    }

    /// A member has responded on this side. A daemon with its identity at another address is a copy.
    pub async fn note_on_this_side(&self, local: &LocalMember, row: &MemberRow) {
        let update = |meetings: &mut Vec<Meeting>| {
            meetings.retain(|meeting| meeting.contact.address != row.identity.address);
            meetings.iter_mut().filter(|it| it.has_identity_of(row)).for_each(|meeting| meeting.is_copy = true);
        };
        self.change(local, update).await;
    }

    async fn change(&self, local: &LocalMember, change: impl FnOnce(&mut Vec<Meeting>)) {
        let mut guard = self.0.lock().await;
        let path = || local.dir.database().join(FILE);
        if guard.is_none() {
            *guard = Some(load(path()).await);
        }
        let meetings = guard.get_or_insert_default();
        // Serializing strings and numbers to JSON cannot fail.
        let json = |all: &[Meeting]| (!all.is_empty()).then(|| serde_json::to_string(all).unwrap_or_default());
        let before = json(meetings);
        change(meetings);
        let after = json(meetings);
        if after != before {
            store(path(), after.unwrap_or_else(|| "[]".to_owned())).await;
        }
    }
}

/// The next meetings replace a file that cannot be read.
async fn load(path: PathBuf) -> Vec<Meeting> {
    let read = move || {
        let text = read_file(&path).map_err(|error| Chain(&error).to_string())?;
        text.map_or(Ok(Vec::new()), |text| serde_json::from_str(&text).map_err(|error| error.to_string()))
    };
    blocking("other side", read).await.unwrap_or_else(|lost| Err(lost.to_string())).unwrap_or_else(|error: String| {
        tracing::warn!(error, "cannot read {FILE}, so `status` may not know the other side of a recovery");
        Vec::new()
    })
}

async fn store(path: PathBuf, json: String) {
    if let Ok(Err(error)) = blocking("other side", move || write_file(&path, json.as_bytes(), MODE_PUBLIC)).await {
        tracing::warn!(error = %Chain(&error), "cannot record the other side of a recovery; a restart forgets it");
    }
}
