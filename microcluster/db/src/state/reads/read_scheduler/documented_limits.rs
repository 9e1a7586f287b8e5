//! Tests the slots for slow reads that `doc/limits.md` states.

use futures_util::FutureExt;

use super::*;

#[test]
fn slow_reads_have_four_slots_per_core_and_a_client_gets_a_quarter() {
    let scheduler = ReadScheduler::default();
    let take_all = |client: usize| -> Vec<ReadPermits> {
        let queues = [scheduler.queue_of(ClientKey::of(client)), Arc::clone(&scheduler.threads)];
        std::iter::from_fn(|| acquire_permits(queues.clone()).now_or_never().flatten()).collect()
    };
    let held = [0, 1, 2, 3, 4].map(take_all);
    let quarter = (4 * std::thread::available_parallelism().unwrap().get()).max(16) / 4;
    assert_eq!(held.map(|slots| slots.len()), [quarter, quarter, quarter, quarter, 0]);
}

#[test]
fn a_read_needs_no_slot_for_two_milliseconds() {
    let quotas = Arc::new(Quotas::new(&Default::default(), "".as_ref()));
    let limit = ReadScheduler::default().inline(&quotas, None, |work_unit| Ok(work_unit.timeout()));
    assert_eq!(limit.unwrap().unwrap(), Duration::from_millis(2));
}
