//! Tests the `inventoryd` and `inventoryctl` binaries, and checks the example's line count.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use microcluster::testing::address_free;

/// A process that ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn command(state_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_inventoryctl"));
    command.env_remove("MICROCLUSTER_STATE_DIR").arg("--state-dir").arg(state_dir).args(arguments);
    command
}

/// What a command prints, or its error.
pub fn run(state_dir: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = command(state_dir, arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn the_inventory_is_used_from_the_command_line() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("inventory");
    std::fs::remove_dir_all(&dir).ok();
    let daemon = Command::new(env!("CARGO_BIN_EXE_inventoryd")).arg("--state-dir").arg(&dir).spawn().unwrap();
    let mut daemon = Process(daemon);
    let ctl = |arguments: &[&str]| run(&dir, arguments);
    ctl(&["waitready", "-t", "60"]).unwrap();
    ctl(&["init", "i1", &address_free().to_string(), "--bootstrap"]).unwrap();
    ctl(&["waitready", "-t", "60"]).unwrap();

    ctl(&["add", "h1", "--rack", "r1", "--label", "gpu=a100", "--label", "disks=2"]).unwrap();
    ctl(&["add", "h2"]).unwrap();
    assert_eq!(
        ctl(&["list", "-f", "compact"]).unwrap(),
        "NAME  RACK  STATUS  LABELS            HOLDER  UNTIL\n\
         h1    r1    down    disks=2 gpu=a100\n\
         h2          down\n"
    );
    let mut watch = command(&dir, &["watch"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut watched = BufReader::new(watch.stdout.take().unwrap()).lines();
    let _watch = Process(watch);
    let _agent = Process(command(&dir, &["agent", "h1"]).spawn().unwrap());
    // The test does not know when the watch begins, so it writes until the watch prints a change.
    std::thread::scope(|scope| {
        let seen = scope.spawn(|| watched.next().unwrap().unwrap());
        for number in 0.. {
            if seen.is_finished() {
                break;
            }
            assert!(number < 10_000, "the watch prints no change");
            ctl(&["reserve", "h2", "--for", "1h"]).unwrap();
        }
        let seen = seen.join().unwrap();
        assert!(seen.contains("machine"), "{seen}");
    });
    assert!(ctl(&["list", "--label", "gpu=a100", "-f", "csv"]).unwrap().starts_with("h1,r1,"));
    assert!(ctl(&["release", "h1"]).unwrap_err().contains("root has not reserved h1"));
    ctl(&["remove", "h2"]).unwrap();
    assert!(ctl(&["list", "--label", "gpu"]).unwrap_err().contains("such as gpu=a100"));
    let many = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 249)
                INSERT INTO machines (name, labels) SELECT 'm' || i, '{}' FROM n";
    ctl(&["sql", many]).unwrap();
    assert_eq!(ctl(&["list", "-f", "csv"]).unwrap().lines().count(), 250, "a list has all of its pages");
    ctl(&["shutdown"]).unwrap();
    assert!(daemon.0.wait().unwrap().success());
}

/// The whole product has fewer than 500 lines of Rust without comments.
#[test]
fn the_inventory_is_small() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let files = |folder: PathBuf| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let rust = files(source.clone()).chain(files(source.join("bin"))).filter(|file| file.is_file());
    let text: String = rust.map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count();
    assert!((100..500).contains(&lines), "{lines} lines");
}
