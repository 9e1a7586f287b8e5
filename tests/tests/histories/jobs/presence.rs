//! Agents that beat for a while and then stop. An agent is absent only after a period of silence, and is absent then.
//! An outage of the cluster is no silence.

use std::collections::HashMap;
use std::time::Duration;

use cluster_tests::eventually;
use http::Method;
use microcluster_client::SqlRequest;
use rand::RngExt;
use serde::de::IgnoredAny;
use tokio::task::JoinSet;

use crate::histories::assert_none;
use crate::histories::clients::{Outcome, Session, Span};
use crate::histories::faults::CLOCK_SPEED_MAX;
use crate::histories::test_bed::Bed;

const AGENTS: usize = 6;
const PERIOD_MS: u64 = 3_000;
/// A period as the fastest clock measures it.
const SILENCE_MIN_NS: u64 = PERIOD_MS * 1_000_000 * 100 / CLOCK_SPEED_MAX as u64;
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// An agent then tries the next member.
const BEAT_TIMEOUT: Duration = Duration::from_millis(500);
const ABSENT: &str = "SELECT DISTINCT agent FROM absences";

/// The acknowledged beats of each name.
type Beats = HashMap<String, Vec<Span>>;
/// When each name was first seen among the absent ones.
type Absences = HashMap<String, u64>;

pub struct Agents {
    beats: JoinSet<Beats>,
    absences: JoinSet<Absences>,
}

impl Agents {
    pub fn start(bed: &mut Bed) -> Agents {
        let members = bed.members();
        let beats = bed.run.clients(AGENTS, &members, &mut bed.random, beat);
        Agents { beats, absences: bed.run.clients(1, &members, &mut bed.random, note_absences) }
    }

    /// Checks the absences, once the run has ended.
    pub async fn check(self, bed: &Bed) {
        let beats: Beats = self.beats.join_all().await.into_iter().flatten().collect();
        let absences = self.absences.join_all().await.remove(0);
        let count = beats.values().map(Vec::len).sum::<usize>();
        println!("presence: {count} beats of {} names, {} checked absences", beats.len(), absences.len());
        let is_wrong = |(name, beats): &(&String, &Vec<Span>)| {
            absences.get(*name).is_some_and(|absent_at| {
                let period = if *absent_at < bed.first_drift_at { PERIOD_MS * 1_000_000 } else { SILENCE_MIN_NS };
                longest_silence(beats, &bed.outages, *absent_at) < period
            })
        };
        assert_none(&beats.iter().filter(is_wrong).collect::<Vec<_>>());
        eventually("all agents are absent in the end", async || {
            let rows = bed.cluster.any().try_sql(ABSENT).await.map_err(|error| error.to_string())?;
            let present = beats.keys().find(|name| !rows.iter().any(|row| row[0] == **name));
            present.map_or(Ok(()), |name| Err(format!("{name} is not")))
        })
        .await;
    }
}

/// The longest time without a beat and without an outage that can have passed between the first beat and `absent_at`. A
/// beat counts at some moment between its request and its response.
fn longest_silence(beats: &[Span], outages: &[Span], absent_at: u64) -> u64 {
    let next_beats = beats[1..].iter().map(|beat| beat.ended).chain([u64::MAX]);
    let silences = beats.iter().zip(next_beats).map(|(beat, next_at)| {
        let (begun, ended) = (beat.begun, next_at.min(absent_at));
        let overlap = |outage: &Span| outage.ended.min(ended).saturating_sub(outage.begun.max(begun));
        ended.saturating_sub(begun) - outages.iter().map(overlap).sum::<u64>()
    });
    silences.max().unwrap_or_default()
}

/// Beats under one name after the other.
async fn beat(mut session: Session) -> Beats {
    let (mut beats, mut member, mut name) = (Beats::new(), session.member(), session.run.new_number());
    while session.continues(PAUSE_MAX).await {
        let (client, path) = (member.timeout(BEAT_TIMEOUT), format!("/1.0/agents/a{name}/{PERIOD_MS}"));
        let (span, outcome, _) = session.observe(client.query::<IgnoredAny>(Method::POST, &path, ())).await;
        if outcome == Outcome::Done {
            beats.entry(format!("a{name}")).or_default().push(span);
        } else {
            member = session.next_member();
        }
        // A name whose first beat has no response may be present or not.
        if !beats.contains_key(&format!("a{name}")) || session.random.random_bool(0.02) {
            name = session.run.new_number();
        }
    }
    beats
}

async fn note_absences(mut session: Session) -> Absences {
    let (mut absences, request) = (Absences::new(), SqlRequest::new(ABSENT));
    while session.continues(PAUSE_MAX).await {
        let member = session.next_member().timeout(BEAT_TIMEOUT);
        let (span, _, results) = session.observe(member.sql(&request)).await;
        for row in results.into_iter().flatten().filter_map(|result| result.rows).flatten() {
            absences.entry(row[0].as_str().unwrap().to_owned()).or_insert(span.ended);
        }
    }
    absences
}

#[test]
fn an_absence_without_a_silence_is_found() {
    let beat = |halves: u64| Span { begun: halves * SILENCE_MIN_NS / 2, ended: halves * SILENCE_MIN_NS / 2 + 1 };
    let has_silence = |beats: &[Span], absent_at| longest_silence(beats, &[], absent_at) >= SILENCE_MIN_NS;
    assert_eq!(longest_silence(&[beat(0)], &[Span { begun: 10, ended: 90 }], 100), 20);
    assert!(!has_silence(&[0, 1, 2, 3].map(beat), beat(4).ended), "it beats all the time");
    assert!(has_silence(&[0, 1, 2, 3].map(beat), beat(5).ended), "it has stopped");
    assert!(has_silence(&[0, 2, 3].map(beat), beat(3).ended), "it has paused");
    assert!(!has_silence(&[0, 1, 4].map(beat), beat(2).ended), "it pauses later");
}
