//! Jobs and presence under faults, with the product `witness-daemon`.

mod presence;

use std::collections::HashSet;

use crate::histories::assert_none;
use crate::histories::test_bed::{Bed, assert_whole};

/// A write of the job: the random number of its run, and its step in that run.
type Step = (u64, u64);

#[tokio::test]
async fn writes_of_jobs_do_not_mix_and_only_silent_agents_are_absent() {
    let mut bed = Bed::start(|daemon, _| daemon.run_program(env!("CARGO_BIN_EXE_witness-daemon"))).await;
    let agents = presence::Agents::start(&mut bed);
    bed.run.advance(20).await;
    bed.interrupt_all().await;
    bed.run.advance(60).await;
    bed.disturb().await;
    agents.check(&bed).await;

    let rows = bed.cluster.any().sql("SELECT run, step FROM steps ORDER BY rowid").await;
    let mut steps: Vec<Step> = rows.iter().map(|row| (row[0].as_u64().unwrap(), row[1].as_u64().unwrap())).collect();
    let runs = steps.chunk_by(|a, b| a.0 == b.0).count();
    println!("jobs: {} checked writes of {runs} runs", steps.len());
    assert_none(&late_steps(&steps));
    assert_whole(&bed.cluster).await;

    assert!(runs > 1, "the job has moved");
    let planted = (steps[0].0, u64::MAX);
    steps.push(planted);
    assert_eq!(late_steps(&steps), [planted]);
}

/// The steps that come after a step of a later run, or twice.
fn late_steps(steps: &[Step]) -> Vec<Step> {
    let (mut runs, mut written, mut late) = (HashSet::new(), HashSet::new(), Vec::new());
    for run in steps.chunk_by(|a, b| a.0 == b.0) {
        let is_resumed = !runs.insert(run[0].0);
        late.extend(run.iter().filter(|step| is_resumed || !written.insert(**step)));
    }
    late
}
