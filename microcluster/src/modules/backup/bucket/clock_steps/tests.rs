//! A property: with any clock errors and restarts, a restore to a point in time is exact or rejected, and it is
//! rejected only if the clock was wrong at that time or has passed it twice.
//!
//! `TEST_HISTORIES=10000` runs more histories than the default. They have the default heartbeat, because `doc/s3.md`
//! states a limit for slow ones.
#![allow(clippy::unwrap_used)]

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::modules::backup::bucket::point_in_time_selection::{Route, newest_in_log};
use crate::modules::backup::s3::Object;

const HISTORIES: u64 = 100;
const SECOND: i64 = 1_000;
const START_MS: i64 = 1_800_000_000 * SECOND;
const LOG_INTERVAL_MS: i64 = 5 * SECOND;
const HEARTBEAT_MS: i64 = 10 * SECOND;
const IDLE_INTERVAL_MS: i64 = 60 * SECOND;
/// The names show the time of a step only roughly, so either result is right this close to it.
const MARGIN_MS: i64 = PAUSE_MAX_MS + 2 * TOLERANCE_MS;

/// What a cluster has written and uploaded.
struct History {
    /// The recorded time of each entry. Entry 1 is the first.
    entries_ms: Vec<i64>,
    /// The true time of each entry.
    true_entries_ms: Vec<i64>,
    fulls: Vec<Full>,
    parts: Vec<(Run, Part)>,
    run: Run,
    shipped: u64,
    /// The cluster's clock.
    now_ms: i64,
    since_upload_ms: i64,
    /// How far that clock is ahead of the true time, apart from skew.
    error_ms: i64,
    /// The time that the clock showed after its last large step.
    stepped_to_ms: i64,
    /// The times that the clock showed between two large steps, with its error.
    periods: Vec<(RangeInclusive<i64>, i64)>,
}

#[test]
fn a_restore_is_exact_or_rejected_for_a_reason() {
    let count = std::env::var("TEST_HISTORIES").map_or(HISTORIES, |count| count.parse().unwrap());
    let mut exact = 0;
    let mut rejected = 0;
    for seed in 0..count {
        let mut rng = StdRng::seed_from_u64(seed);
        let history = History::random(&mut rng);
        let steps = history.steps();
        let newest = history.route(&ClockSteps::default(), &Target::at(i64::MAX)).unwrap();
        assert_eq!(newest.last_index(), history.entries_ms.len() as u64, "seed {seed}: the newest state");
        for _ in 0..100 {
            let times_ms = if rng.random() { &history.entries_ms } else { &history.true_entries_ms };
            let at_ms = times_ms[rng.random_range(0..times_ms.len())] + rng.random_range(-70 * SECOND..70 * SECOND);
            let context = || format!("seed {seed} at {at_ms}: {:?}, {:?}", history.periods, steps.ambiguous);
            match history.restore(&steps, at_ms) {
                Ok(None) => {}
                Ok(Some(count)) => {
                    assert!(history.errors_at(at_ms, -MARGIN_MS).len() < 2, "passed twice, {}", context());
                    if let [error_ms] = history.errors_at(at_ms, MARGIN_MS)[..]
                        && history.errors_at(at_ms, -TOLERANCE_MS) == [error_ms]
                    {
                        let (included, excluded) = history.true_entries_ms.split_at(count);
                        let is_exact = !included.iter().any(|time_ms| is_step(*time_ms, at_ms - error_ms))
                            && !excluded.iter().any(|time_ms| is_step(at_ms - error_ms, *time_ms));
                        assert!(is_exact, "{count} entries, {}", context());
                        exact += 1;
                    }
                }
                Err(times) => {
                    assert!(times.contains(&at_ms), "outside {times:?}, {}", context());
                    let is_clear = [MARGIN_MS, -MARGIN_MS].map(|margin| history.errors_at(at_ms, margin)) == [[0], [0]];
                    assert!(!is_clear && history.periods.len() > 1, "rejected without a reason, {}", context());
                    rejected += 1;
                }
            }
        }
    }
    println!("{count} histories: {exact} exact restores, {rejected} rejected ones");
    assert!(exact > 20 * count && rejected > 3 * count, "{exact} exact restores, {rejected} rejected ones");
}

#[test]
fn an_excursion_blocks_only_its_own_times() {
    for error_ms in [7_200 * SECOND, -12 * 365 * 86_400 * SECOND] {
        let mut history = History::new();
        for step_ms in [0, error_ms, -error_ms] {
            history.step(step_ms);
            for second in 0..if step_ms == error_ms { 20 } else { 600 } {
                history.now_ms += SECOND;
                history.write();
                history.upload();
                // A daemon makes one when it finds the last one too old, or in the future.
                if step_ms == error_ms && second == 5 {
                    history.back_up();
                }
            }
        }
        let steps = history.steps();
        let restore = |second: i64| history.restore(&steps, START_MS + second * SECOND);
        assert_eq!([1, 300, 600, 621, 1_200].map(restore), [1, 300, 600, 621, 1_200].map(|count| Ok(Some(count))));
        assert_eq!(restore(-20 * 365 * 86_400), Ok(None), "before the log");
        assert_eq!(restore(610).map_err(|times| *times.end()), Err(START_MS + 621 * SECOND - 1), "{error_ms}");
    }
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
        history.now_ms += 30 * SECOND;
        history.write();
        history.upload();
        assert_eq!(history.restore(&history.steps(), START_MS + 30 * SECOND), Ok(Some(4)), "a later time");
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
        let mut history = History {
            entries_ms: Vec::new(),
            true_entries_ms: Vec::new(),
            fulls: Vec::new(),
            parts: Vec::new(),
            run: Run::new(1),
            shipped: 0,
            now_ms: START_MS,
            since_upload_ms: 0,
            error_ms: 0,
            stepped_to_ms: START_MS,
            periods: Vec::new(),
        };
        history.back_up();
        history.upload();
        history
    }

    /// An upload separates any two large steps of the clock.
    fn random(rng: &mut StdRng) -> History {
        let (mut history, has_errors) = (History::new(), rng.random_bool(0.8));
        let mut skew_ms = 0;
        for _ in 0..rng.random_range(2..12) {
            history.serve(rng);
            // The next leader's clock differs a little.
            history.now_ms -= skew_ms;
            skew_ms = rng.random_range(-3 * SECOND..=3 * SECOND);
            history.now_ms += skew_ms;
            if has_errors && rng.random_bool(0.4) {
                let size_ms = [200, 600, 7_200, 400 * 86_400][rng.random_range(0..4)] * SECOND;
                let step_ms = size_ms * [-1, 1][rng.random_range(0..2)];
                history.step(if history.error_ms == 0 { step_ms } else { -history.error_ms });
            }
            if rng.random_bool(0.5) {
                history.restart(rng);
            }
        }
        history.write();
        history.upload();
        history.step(0);
        history
    }

    fn step(&mut self, step_ms: i64) {
        self.periods.push((self.stepped_to_ms..=self.now_ms, self.error_ms));
        self.error_ms += step_ms;
        self.now_ms += step_ms;
        self.stepped_to_ms = self.now_ms;
    }

    /// The error of the clock each time that it has shown this time. The margin extends or shrinks each period.
    fn errors_at(&self, at_ms: i64, margin_ms: i64) -> Vec<i64> {
        let has_time =
            |times: &RangeInclusive<i64>| (times.start() - margin_ms..=times.end() + margin_ms).contains(&at_ms);
        self.periods.iter().filter(|(times, _)| has_time(times)).map(|(_, error_ms)| *error_ms).collect()
    }

    /// Runs until after at least one upload.
    fn serve(&mut self, rng: &mut StdRng) {
        let (uploads, write_rate) = (self.parts.len(), [0.0, 0.02, 0.5][rng.random_range(0..3)]);
        let mut seconds = rng.random_range(1..300);
        while seconds > 0 || self.parts.len() == uploads {
            seconds -= 1;
            (self.now_ms, self.since_upload_ms) = (self.now_ms + SECOND, self.since_upload_ms + SECOND);
            let is_heartbeat_due = self.entries_ms.last().is_none_or(|last| (self.now_ms - last).abs() >= HEARTBEAT_MS);
            if rng.random_bool(write_rate) || is_heartbeat_due {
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
        self.true_entries_ms.push(self.now_ms - self.error_ms);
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

    fn route(&self, steps: &ClockSteps, target: &Target) -> Option<Route> {
        let earlier: Vec<Full> = self.fulls.iter().filter(|full| steps.precedes(full, target)).cloned().collect();
        let (run, full) = newest_in_log(&earlier)?;
        let parts: Vec<Part> = self.parts.iter().filter(|(of, _)| *of == run).map(|(_, part)| part.clone()).collect();
        Some(Route::new(full, &parts, target))
    }

    /// The number of entries that a restore includes; `None` if the bucket does not cover the time.
    fn restore(&self, steps: &ClockSteps, at_ms: i64) -> Result<Option<usize>, Ambiguous> {
        let target = steps.locate(at_ms)?;
        let Some(route) = self.route(steps, &target).filter(|route| route.reached_ms >= at_ms) else { return Ok(None) };
        let times_ms = |part: &Part| &self.entries_ms[part.first as usize - 1..part.last as usize];
        for part in steps.doubtful(&route.full, &target) {
            check_not_passed(&part, times_ms(&part), at_ms)?;
        }
        let mut count = route.full.index as usize;
        for part in &route.parts {
            let is_included = |time_ms: &&i64| **time_ms <= at_ms || target.follows(part);
            count += self.entries_ms[count..part.last as usize].iter().take_while(is_included).count();
            if count < part.last as usize {
                check_cut(part, times_ms(part), at_ms)?;
                break;
            }
        }
        Ok(Some(count))
    }
}
