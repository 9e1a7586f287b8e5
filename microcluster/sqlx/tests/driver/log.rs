//! The log of an application whose subscriber has no filter for the SDK's dependencies.

use std::io::{self, Write};
use std::sync::{Mutex, Once};

use microcluster::testing::eventually;
use tracing_subscriber::filter::LevelFilter;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Recorder;

impl Write for Recorder {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.lock().unwrap().push(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts recording the warnings and errors of all tests.
pub fn record() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(|| Recorder).init());
}

pub fn lines_with(text: &str) -> Vec<String> {
    LINES.lock().unwrap().iter().filter(|line| line.contains(text)).cloned().collect()
}

#[tokio::test]
async fn a_member_that_is_down_causes_few_lines() {
    record();
    let (mut cluster, _) = crate::start(3).await;
    cluster.member_mut(2).stop().await;
    let address = cluster.member(2).address().to_string();
    eventually("the member is reported", async || lines_with(&address).pop().ok_or("no line")).await;
    // An absence has no condition to wait for. The leader tries to reach the member twenty times per second.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let lines = lines_with(&address);
    assert!(lines.len() < 20, "{lines:#?}");
}
