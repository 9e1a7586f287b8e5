//! The memory and CPU time of idle members.

use std::path::Path;
use std::time::Duration;

use cluster_tests::{Daemon, binary};
use futures_util::future::OptionFuture;

use crate::etcd::Etcd;
use crate::{median, start, three_daemons};

const DURATION: Duration = Duration::from_secs(10);

pub async fn footprint(etcd: Option<&Path>) {
    let cluster = start(&binary("microclusterd"), three_daemons()).await;
    let etcd = OptionFuture::from(etcd.map(Etcd::start)).await;
    let own = measure("this build", cluster.members.iter().map(Daemon::process_id).collect());
    tokio::join!(own, OptionFuture::from(etcd.as_ref().map(|etcd| measure("etcd", etcd.process_ids()))));
}

async fn measure(name: &str, processes: Vec<u32>) {
    // The fields utime and stime, in hundredths of a second.
    let ticks = || processes.iter().map(|id| number(*id, "stat", 13) + number(*id, "stat", 14)).sum::<f64>();
    let before = ticks();
    tokio::time::sleep(DURATION).await;
    let percent = (ticks() - before) / DURATION.as_secs_f64() / processes.len() as f64;
    let pages = median(processes.iter().map(|id| number(*id, "statm", 1)));
    let mebibytes = pages * rustix::param::page_size() as f64 / f64::from(1 << 20);
    println!("an idle member, {name}: {mebibytes:.0} MiB RSS, {percent:.1} % of a core");
}

fn number(process: u32, file: &str, field: usize) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap();
    text.split_whitespace().nth(field).unwrap().parse().unwrap()
}
