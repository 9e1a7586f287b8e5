//! Finds the daemons on the other side of a recovery from quorum loss, so that `status` can report two clusters.
//!
//! The two sides reject each other's requests, and may have removed each other. So they exchange an [`Introduction`] at
//! a route that is open to any certificate. A member calls the peers that reject its pings. For a health record it also
//! calls those that it has met before, and the members that a recent recovery has left behind.
//!
//! A meeting changes the advice, and prevents a second forced removal. It never stops a member, because the other side
//! may be a test copy.

mod meetings;

use std::io;
use std::time::{Duration, Instant};

use http::{HeaderName, HeaderValue, Method};
use microcluster_client::{
    Address, Client, Error, Fingerprint, Name, OtherSideMember, Role, ServerTrust, Timestamp, UntrustedPeer,
};
use serde::{Deserialize, Serialize};

use self::meetings::{Meeting, Meetings};
use super::{Liveness, MEMBERSHIP_PATH};
use crate::db::offline_recovery::RecoveryId;
use crate::db::{self, AsInternal, Consistency, NodeId, ProbeError};
use crate::membership::tables::members::last_recovery::LastRecovery;
use crate::membership::tables::members::{self, MemberRow};
use crate::tasks::join_all;

const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// What a member knows about the other side.
pub(super) struct OtherSide {
    meetings: Meetings,
    /// Since when this member has run without a loss of its quorum that outlasted an election.
    serving_since: parking_lot::Mutex<Instant>,
}

/// A daemon that may be on the other side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contact {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    pub certificate: Fingerprint,
}

/// How a daemon describes itself and its side.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Introduction {
    contact: Contact,
    recovery: RecoveryId,
    has_quorum: bool,
    /// See [`OtherSide::serving_since`]. A duration, because the clocks of the two sides may differ.
    serving_for: Duration,
    recovered_on: Option<Name>,
    /// The address of that member on this side.
    recovered_address: Option<Address>,
    recovered_at: Option<Timestamp>,
    since_recovery: Option<Duration>,
    /// The term and the index of its last log entry. Only for 0.2.0: it may be missing.
    log_end: Option<(u64, u64)>,
}

impl OtherSide {
    pub fn new() -> OtherSide {
        OtherSide { meetings: Meetings::default(), serving_since: Instant::now().into() }
    }
}

impl Contact {
    fn of(row: &MemberRow) -> Option<Contact> {
        let certificate = Fingerprint::of_pem(&row.identity.certificate).ok()?;
        Some(Contact { id: row.id, name: row.identity.name.clone(), address: row.identity.address, certificate })
    }
}

impl Introduction {
    /// The request header that has the caller's introduction, as JSON.
    pub const HEADER: HeaderName = HeaderName::from_static("microcluster-introduction");

    /// Whether this daemon shows that its side was not lost at the recovery of `later`: it has served throughout, or it
    /// is the original of the copy on which the recovery ran.
    fn disproves(&self, later: &Introduction) -> bool {
        let is_original =
            self.contact.id == later.recovery.node && Some(&self.contact.name) == later.recovered_on.as_ref();
        // At the same address, it is that machine itself after a rollback.
        let is_original = is_original && Some(self.contact.address) != later.recovered_address;
        is_original || self.has_quorum && later.since_recovery.is_some_and(|age| self.serving_for > age)
    }

    /// Describes `other` for the report of this daemon. Both sides come to the same conclusions.
    fn describe(&self, other: &Introduction) -> OtherSideMember {
        let order = |side: &Introduction| (side.recovery.term, side.recovered_at, side.recovery);
        let mut member = OtherSideMember::new(other.contact.name.clone(), other.contact.address);
        member.is_recovered = order(other) > order(self);
        let (earlier, later) = if member.is_recovered { (self, other) } else { (other, self) };
        member.has_quorum = other.has_quorum;
        member.was_recovery_needless = earlier.disproves(later);
        member.recovered_on.clone_from(&later.recovered_on);
        member.recovered_at = later.recovered_at;
        member
    }
}

impl Liveness {
    /// The daemons that this member has met on the other side. Calls none of them.
    pub async fn other_side(&self) -> Result<Vec<OtherSideMember>, db::Error> {
        let meetings = self.other_side.meetings.all(&self.local).await;
        if meetings.is_empty() {
            return Ok(Vec::new());
        }
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        Ok(meetings.iter().filter_map(|meeting| meeting.report(&rows)).collect())
    }

    /// The members that may lack the archive of the last recovery. `None` if there was no recovery.
    pub async fn missed_recovery(&self) -> Result<Option<Vec<Name>>, db::Error> {
        if self.local.peers.recovery().is_none_or(|recovery| recovery == RecoveryId::default()) {
            return Ok(None);
        }
        let record = self.system_db.read(Consistency::Local, LastRecovery::read).await?;
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let voters = self.system_db.status().voters;
        let has_missed = |row: &MemberRow| match &record {
            Some(record) => record.is_missed_by(row),
            // The recovery makes the lost members spares, and they get no vote until they respond.
            None => row.role(&voters) != Role::Voter,
        };
        let missed = rows.into_iter().filter(|row| row.id != self.local.id && has_missed(row));
        Ok(Some(missed.map(|row| row.identity.name).collect()))
    }

    /// Calls the daemons that this member has met, and those that a recent recovery has left behind.
    pub async fn revisit_other_side(&self) -> Result<(), db::Error> {
        let meetings = self.other_side.meetings.all(&self.local).await;
        let record = self.system_db.read(Consistency::Local, LastRecovery::read).await?;
        // The test copy of a sole member has nobody to look for, and leaves its original alone.
        let record = record.filter(|record| record.members.len() > 1 && record.is_recent(Timestamp::now()));
        if meetings.is_empty() && record.is_none() {
            return Ok(());
        }
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        self.other_side.meetings.retain(&self.local, |meeting| meeting.report(&rows).is_some()).await;
        let mut contacts: Vec<Contact> = meetings.into_iter().map(|meeting| meeting.contact).collect();
        for former in record.into_iter().flat_map(|record| record.members) {
            let is_pinged = rows.iter().any(|row| row.identity.address == former.address);
            if !is_pinged && contacts.iter().all(|contact| contact.address != former.address) {
                let (id, address) = (former.id, former.address);
                contacts.push(Contact { id, name: former.name, address, certificate: former.certificate });
            }
        }
        join_all(contacts.into_iter().map(|contact| self.meet(contact))).await;
        Ok(())
    }

    /// A daemon with which the cluster continues right now, on the other side. Also calls the member `partner`, which
    /// may have run a recovery since its last ping.
    pub async fn continuing_side(&self, partner: NodeId) -> Result<Option<OtherSideMember>, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        if let Some(contact) = rows.iter().find(|row| row.id == partner).and_then(Contact::of) {
            self.meet(contact).await;
        }
        self.revisit_other_side().await?;
        let continues = |other: &OtherSideMember| other.is_running && (other.has_quorum || other.is_recovered);
        Ok(self.other_side().await?.into_iter().find(continues))
    }

    /// Draws the conclusions from a probe of a member, which has failed with this error or has succeeded.
    pub async fn note_probe(&self, row: &MemberRow, error: Option<&ProbeError>) {
        match error {
            None => self.other_side.meetings.note_on_this_side(&self.local, row).await,
            // A side that has removed this member no longer trusts it.
            Some(ProbeError::OtherRecovery(_) | ProbeError::NotTrusted(_)) => {
                let Some(contact) = Contact::of(row) else { return };
                self.meet(contact).await;
            }
            Some(_) => {}
        }
    }

    /// Records that this member has had no quorum for longer than an election takes.
    pub fn note_outage(&self) {
        *self.other_side.serving_since.lock() = Instant::now();
    }

    /// Exchanges introductions with a daemon, and records the result.
    pub async fn meet(&self, contact: Contact) {
        let own = match self.introduction().await {
            Ok(Some(own)) => own,
            Ok(None) => return,
            Err(error) => return tracing::debug!(%error, "cannot describe this side of a recovery"),
        };
        let other = match self.call(&contact, &own).await {
            Ok(other) => other,
            // It may still call this member.
            Err(Error::Timeout { .. }) => return,
            Err(Error::Unreachable { source, .. }) if source.kind() != io::ErrorKind::ConnectionRefused => return,
            Err(_) => return self.other_side.meetings.note_stopped(&self.local, contact.address).await,
        };
        // The address in the introduction may not be the one at which this member reaches it.
        let contact = Contact { address: contact.address, ..other.contact.clone() };
        self.record_meeting(&own, &Introduction { contact, ..other }).await;
    }

    /// Records the introduction of a caller, and returns this member's. `None` unless the caller has a certificate of
    /// the cluster, of a member, or of a daemon that was one at the last recovery or meeting.
    pub async fn welcome(&self, caller: Fingerprint, other: &Introduction) -> Result<Option<Introduction>, db::Error> {
        let record = self.system_db.read(Consistency::Local, LastRecovery::read).await?;
        let meetings = self.other_side.meetings.all(&self.local).await;
        let is_known = caller == self.local.cluster_certificate.current().fingerprint()
            || self.local.trust.is_trusted(&caller)
            || record.iter().flat_map(|record| &record.members).any(|former| former.certificate == caller)
            || meetings.iter().any(|meeting| meeting.contact.certificate == caller);
        let Some(own) = self.introduction().await?.filter(|_| is_known) else { return Ok(None) };
        self.record_meeting(&own, other).await;
        Ok(Some(own))
    }

    async fn record_meeting(&self, own: &Introduction, other: &Introduction) {
        let meetings = &self.other_side.meetings;
        if other.recovery == own.recovery {
            if let Some(log_end) = other.log_end {
                let peer = UntrustedPeer::new(other.contact.name.clone(), other.has_quorum, log_end);
                self.record_hint(peer, other.contact.certificate);
            }
            return meetings.retain(&self.local, |meeting| meeting.contact.address != other.contact.address).await;
        }
        meetings.add(&self.local, Meeting::new(other.contact.clone(), own.describe(other))).await;
    }

    /// Tries the certificates of the two members, and then the cluster's. Either may have been replaced or removed.
    async fn call(&self, contact: &Contact, own: &Introduction) -> Result<Introduction, Error> {
        // Names and numbers have a JSON form that is valid in a header.
        let json = serde_json::to_string(own).unwrap_or_default();
        let header = HeaderValue::try_from(json).unwrap_or(HeaderValue::from_static(""));
        let timeout = self.system_db.internal().extend_timeout(CALL_TIMEOUT) + self.local.extra_response_time;
        let ask = |client: Client| {
            let client = client.header(Introduction::HEADER, header.clone()).timeout(timeout);
            async move { client.query::<Introduction>(Method::GET, MEMBERSHIP_PATH, ()).await }
        };
        match ask(self.local.peers.client_across_recovery(contact.address, contact.certificate)).await {
            Err(Error::Tls { .. } | Error::Status { code: 403, .. }) => {
                let cluster = self.local.cluster_certificate.current();
                let trust = ServerTrust::Pinned(cluster.fingerprint());
                ask(Client::tls(contact.address, Some(&cluster.identity()), &trust)?).await
            }
            response => response,
        }
    }

    /// `None` while this member has no state.
    async fn introduction(&self) -> Result<Option<Introduction>, db::Error> {
        let record = self.system_db.read(Consistency::Local, LastRecovery::read).await?;
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let own_row = rows.iter().find(|row| row.id == self.local.id);
        let certificate = own_row.and_then(|row| Fingerprint::of_pem(&row.identity.certificate).ok());
        let Some((certificate, recovery)) = certificate.zip(self.local.peers.recovery()) else { return Ok(None) };
        let recovered_at = record.as_ref().map(|record| record.made_at);
        let name = self.local.name.clone();
        Ok(Some(Introduction {
            contact: Contact { id: self.local.id, name, address: self.local.address, certificate },
            recovery,
            has_quorum: self.system_db.status().has_quorum,
            serving_for: self.other_side.serving_since.lock().elapsed(),
            recovered_on: record.map(|record| record.made_on),
            recovered_address: rows.iter().find(|row| row.id == recovery.node).map(|row| row.identity.address),
            recovered_at,
            log_end: Some(self.system_db.internal().stats().log_end),
            since_recovery: recovered_at.and_then(|time| Timestamp::now().since(time)),
        }))
    }
}
