//! The memory and CPU time of idle members.

use std::time::Duration;

use futures_util::future::join_all;

use crate::median;
use crate::process::{anonymous_mib, cpu_seconds, resident_mib};
use crate::system::System;

const DURATION: Duration = Duration::from_secs(10);

pub async fn footprint(systems: &[System]) {
    join_all(systems.iter().map(measure)).await;
}

async fn measure(system: &System) {
    let processes = system.process_ids();
    let used = || processes.iter().copied().map(cpu_seconds).sum::<f64>();
    let before = used();
    tokio::time::sleep(DURATION).await;
    let percent = 100.0 * (used() - before) / DURATION.as_secs_f64() / processes.len() as f64;
    let mebibytes = median(processes.iter().copied().map(resident_mib));
    let (name, anonymous) = (system.name(), median(processes.iter().copied().map(anonymous_mib)));
    println!("an idle member, {name}: {mebibytes:.0} MiB RSS, {anonymous:.0} MiB anonymous, {percent:.1} % of a core");
}
