//! A property: with any clock errors and restarts, a restore to a point in time is exact or rejected.
//!
//! `TEST_HISTORIES=10000` runs more histories than the default.
#![allow(clippy::unwrap_used)]

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::backup::bucket::point_in_time_selection::{Route, newest_in_log};
use crate::s3::Object;

const HISTORIES: u64 = 100;
const SECOND: i64 = 1_000;
const START_MS: i64 = 1_800_000_000 * SECOND;
const LOG_INTERVAL_MS: i64 = 5 * SECOND;
const IDLE_INTERVAL_MS: i64 = 60 * SECOND;

/// What a cluster has written and uploaded.
struct History {
    /// The recorded time of each entry. Entry 1 is the first.
    entries_ms: Vec<i64>,
    fulls: Vec<Full>,
    parts: Vec<(Run, Part)>,
    run: Run,
    shipped: u64,
    /// The cluster's clock.
    now_ms: i64,
    since_upload_ms: i64,
    /// The latest time from which the clock has stepped back by more than the tolerance.
    stepped_from_ms: Option<i64>,
}

#[test]
fn a_restore_is_exact_or_rejected() {
    let count = std::env::var("TEST_HISTORIES").map_or(HISTORIES, |count| count.parse().unwrap());
    let (mut exact, mut rejected) = (0, 0);
    for seed in 0..count {
        let mut rng = StdRng::seed_from_u64(seed);
        let history = History::random(&mut rng);
        let (entries_ms, steps) = (&history.entries_ms, history.steps());
        let newest = history.route(i64::MAX).unwrap();
        assert_eq!(newest.last_index(), entries_ms.len() as u64, "seed {seed}: the newest state");
        for _ in 0..100 {
            let at_ms = entries_ms[rng.random_range(0..entries_ms.len())] + rng.random_range(-70 * SECOND..70 * SECOND);
            match history.restore(&steps, at_ms) {
                Ok(None) => {}
                Ok(Some(count)) => {
                    let (included, excluded) = entries_ms.split_at(count);
                    let is_exact = !included.iter().any(|time_ms| is_step(*time_ms, at_ms))
                        && !excluded.iter().any(|time_ms| is_step(at_ms, *time_ms));
                    assert!(is_exact, "seed {seed}: {count} entries at {at_ms}; {steps:?}");
                    exact += 1;
                }
                Err(times) => {
                    assert!(times.contains(&at_ms), "seed {seed}: {at_ms} is outside {times:?}");
                    assert!(history.stepped_from_ms.is_some(), "seed {seed}: {at_ms} is rejected without a step");
                    let mut uploads_ms = history.parts.iter().map(|(_, part)| part.until_ms);
                    let has_recovered = uploads_ms.any(|ms| Some(ms) > history.stepped_from_ms && ms <= at_ms);
                    assert!(!has_recovered, "seed {seed}: {at_ms} is rejected after all steps; {steps:?}");
                    rejected += 1;
                }
            }
        }
    }
    println!("{count} histories: {exact} exact restores, {rejected} rejected ones");
    assert!(exact > 20 * count && rejected > 5 * count, "{exact} exact restores, {rejected} rejected ones");
}

#[test]
fn a_clock_that_was_ahead_makes_the_times_up_to_its_last_one_ambiguous() {
    let mut history = History::new();
    for step_ms in [0, 7_200 * SECOND, -7_200 * SECOND] {
        history.now_ms += step_ms + SECOND;
        history.write();
        history.upload();
    }
    assert_eq!(history.steps().ambiguous, [START_MS + SECOND + 1..=START_MS + 7_202 * SECOND]);
    assert_eq!(history.restore(&history.steps(), START_MS + SECOND), Ok(Some(1)));
    assert_eq!(history.route(i64::MAX).unwrap().last_ms, START_MS + 3 * SECOND);
}

#[test]
fn a_step_between_two_uploads_shows_in_the_entries() {
    for step_ms in [3_600 * SECOND, -3_600 * SECOND] {
        let mut history = History::new();
        for step_ms in [0, 0, step_ms, -step_ms] {
            history.now_ms += step_ms + SECOND;
            history.write();
        }
        history.upload();
        let steps = history.steps();
        assert_eq!(steps.ambiguous, []);
        // The wrongly dated entry decides the cut, or follows it with an earlier time.
        let at_ms = START_MS + if step_ms > 0 { 3_500 } else { 1_500 };
        assert!(history.restore(&steps, at_ms).is_err(), "{step_ms}");
    }
}

#[test]
fn an_entry_just_before_a_step_is_not_hidden_by_a_later_full_backup() {
    let mut history = History::new();
    history.now_ms += 55 * SECOND;
    history.write();
    history.now_ms -= 600 * SECOND;
    for _ in 0..120 {
        history.write();
        history.upload();
        history.now_ms += LOG_INTERVAL_MS;
        if history.now_ms == START_MS + 10 * SECOND {
            history.back_up();
        }
    }
    assert!(history.restore(&history.steps(), START_MS + 20 * SECOND).is_err());
}

impl History {
    fn new() -> History {
        let (entries_ms, fulls, parts) = Default::default();
        let (run, now_ms) = (Run::new(1), START_MS);
        let mut history =
            History { entries_ms, fulls, parts, run, shipped: 0, now_ms, since_upload_ms: 0, stepped_from_ms: None };
        history.back_up();
        history.upload();
        history
    }

    /// An upload separates any two large steps of the clock.
    fn random(rng: &mut StdRng) -> History {
        let (mut history, has_errors) = (History::new(), rng.random_bool(0.8));
        let (mut error_ms, mut skew_ms) = (0, 0);
        for _ in 0..rng.random_range(2..12) {
            history.serve(rng);
            // The next leader's clock differs a little.
            history.now_ms -= skew_ms;
            skew_ms = rng.random_range(-3 * SECOND..=3 * SECOND);
            history.now_ms += skew_ms;
            if has_errors && rng.random_bool(0.4) {
                let size_ms = [200, 600, 7_200, 400 * 86_400][rng.random_range(0..4)] * SECOND;
                let step_ms = if error_ms != 0 { -error_ms } else { size_ms * [-1, 1][rng.random_range(0..2)] };
                if step_ms < 0 {
                    history.stepped_from_ms = history.stepped_from_ms.max(Some(history.now_ms + 6 * SECOND));
                }
                (error_ms, history.now_ms) = (error_ms + step_ms, history.now_ms + step_ms);
            }
            if rng.random_bool(0.5) {
                history.restart(rng);
            }
        }
        history.write();
        history.upload();
        history
    }

    /// Runs until after at least one upload.
    fn serve(&mut self, rng: &mut StdRng) {
        let (uploads, write_rate) = (self.parts.len(), [0.0, 0.02, 0.5][rng.random_range(0..3)]);
        let mut seconds = rng.random_range(1..300);
        while seconds > 0 || self.parts.len() == uploads {
            seconds -= 1;
            (self.now_ms, self.since_upload_ms) = (self.now_ms + SECOND, self.since_upload_ms + SECOND);
            if rng.random_bool(write_rate) {
                self.write();
            }
            let is_idle = self.shipped == self.entries_ms.len() as u64 && self.since_upload_ms < IDLE_INTERVAL_MS;
            if !is_idle && self.since_upload_ms % LOG_INTERVAL_MS == 0 {
                self.upload();
            }
            if self.parts.len() > uploads && rng.random_bool(0.003) {
                self.back_up();
            }
        }
    }

    /// The new leader continues the run, or starts another one.
    fn restart(&mut self, rng: &mut StdRng) {
        self.now_ms += rng.random_range(0..30) * SECOND;
        self.write();
        self.upload();
        if rng.random_bool(0.2) {
            self.run = Run::new(self.run.number + 1);
            self.back_up();
            self.upload();
        }
    }

    fn write(&mut self) {
        self.entries_ms.push(self.now_ms);
    }

    fn upload(&mut self) {
        let last = self.entries_ms.len() as u64;
        let name = Part::name(self.run, self.shipped + 1, last, self.now_ms, 0);
        // In the order of a listing.
        let place = self.parts.partition_point(|(_, part)| part.object.name < name);
        self.parts.insert(place, (self.run, Part::parse(Object { name, bytes: 1 }).unwrap()));
        (self.shipped, self.since_upload_ms) = (last, 0);
    }

    fn back_up(&mut self) {
        let (object, index) = (Object { name: String::new(), bytes: 1 }, self.entries_ms.len() as u64);
        self.fulls.push(Full { object, run: Some(self.run), index, level: 0, made_at_ms: self.now_ms });
    }

    fn steps(&self) -> ClockSteps {
        let mut steps = ClockSteps::new(&self.fulls);
        self.parts.iter().for_each(|(run, part)| steps.add(*run, part));
        steps.finish()
    }

    fn route(&self, at_ms: i64) -> Option<Route> {
        let earlier: Vec<Full> = self.fulls.iter().filter(|full| full.made_at_ms <= at_ms).cloned().collect();
        let (run, full) = newest_in_log(&earlier)?;
        let parts: Vec<Part> = self.parts.iter().filter(|(of, _)| *of == run).map(|(_, part)| part.clone()).collect();
        Some(Route::new(full, &parts, at_ms))
    }

    /// The number of entries that a restore includes; `None` if the bucket does not cover the time.
    fn restore(&self, steps: &ClockSteps, at_ms: i64) -> Result<Option<usize>, Ambiguous> {
        steps.around(at_ms).map_or(Ok(()), Err)?;
        let Some(route) = self.route(at_ms).filter(|route| route.reached_ms >= at_ms) else { return Ok(None) };
        let times_ms = |part: &Part| &self.entries_ms[part.first as usize - 1..part.last as usize];
        for part in steps.doubtful(&route.full, at_ms) {
            check_included(&part, times_ms(&part), at_ms)?;
        }
        let mut count = route.full.index as usize;
        for part in &route.parts {
            count += self.entries_ms[count..part.last as usize].iter().take_while(|ms| **ms <= at_ms).count();
            if count < part.last as usize {
                check_cut(part, times_ms(part), at_ms)?;
                break;
            }
        }
        Ok(Some(count))
    }
}
