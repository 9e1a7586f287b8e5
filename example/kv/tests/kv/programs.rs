//! Tests the `kvd` and `kvctl` binaries, and checks the example's line count.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use microcluster::testing::address_free;

/// A process that ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn kvctl_command(state_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvctl"));
    command.env_remove("MICROCLUSTER_STATE_DIR").arg("--state-dir").arg(state_dir).args(arguments);
    command
}

/// What a command prints.
fn kvctl(state_dir: &Path, arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } = kvctl_command(state_dir, arguments).output().unwrap();
    assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

#[test]
fn the_store_is_used_from_the_command_line() {
    let dir = tempfile_dir();
    let state_dir = dir.as_path();
    let daemon = Command::new(env!("CARGO_BIN_EXE_kvd")).arg("--state-dir").arg(state_dir).spawn().unwrap();
    let mut daemon = Process(daemon);
    kvctl(state_dir, &["waitready", "-t", "60"]);
    let advice = kvctl(state_dir, &["status"]);
    assert!(advice.contains("run `kvctl init`"), "{advice}");
    let advice = String::from_utf8(kvctl_command(state_dir, &["cluster", "list"]).output().unwrap().stderr).unwrap();
    assert!(advice.contains("run `kvctl init`"), "{advice}");
    kvctl(state_dir, &["init", "k1", &address_free().to_string(), "--bootstrap", "--config", "owner=anna"]);
    kvctl(state_dir, &["waitready", "-t", "60"]);

    let typed = ["kvctl", "--state-dir", state_dir.to_str().unwrap(), "cluster", "show", "k"];
    assert_eq!(kvctl(state_dir, &[&["completions", "fish", "--"], &typed[..]].concat()), "k1\n");

    let mut watch = kvctl_command(state_dir, &["watch", "a"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut watched = BufReader::new(watch.stdout.take().unwrap()).lines();
    let _watch = Process(watch);
    // The test does not know when the watch begins, so it writes until the watch prints a change.
    let seen = std::thread::scope(|scope| {
        let seen = scope.spawn(|| watched.next().unwrap().unwrap());
        let mut number = 0;
        while !seen.is_finished() {
            number += 1;
            assert!(number < 10_000, "the watch prints no change");
            kvctl(state_dir, &["put", "a/b c", &format!("value {number}")]);
        }
        seen.join().unwrap()
    });
    assert!(seen.contains("\ta/b c\tvalue "), "{seen}");

    let revision = kvctl(state_dir, &["put", "a/b c", "x y"]);
    assert_eq!(kvctl(state_dir, &["get", "a/b c"]), "x y\n");
    assert_eq!(kvctl(state_dir, &["get", "kv/created-by"]), "anna\n", "the hook uses --config");
    assert_eq!(kvctl(state_dir, &["list", "a/"]), "a/b c\tx y\n");
    let again = kvctl(state_dir, &["put", "a/b c", "z", "--if-revision", revision.trim()]);
    assert!(again.trim().parse::<i64>().unwrap() > revision.trim().parse::<i64>().unwrap());
    let rejected = kvctl_command(state_dir, &["put", "a/b c", "z", "--if-revision", revision.trim()]).output().unwrap();
    assert_eq!(rejected.status.code(), Some(1), "{rejected:?}");
    kvctl(state_dir, &["delete", "a/b c"]);
    assert_eq!(kvctl_command(state_dir, &["get", "a/b c"]).output().unwrap().status.code(), Some(1));

    let status = kvctl(state_dir, &["status"]);
    assert!(status.contains("k1"), "{status}");
    kvctl(state_dir, &["shutdown"]);
    assert!(daemon.0.wait().unwrap().success());
}

#[test]
fn help_completions_and_manual_are_complete() {
    let help = kvctl(Path::new("/nowhere"), &["--help"]);
    for command in ["get", "put", "watch", "init", "cluster", "sql", "completions", "man"] {
        assert!(help.contains(command), "{command} is missing in\n{help}");
    }
    let completions = kvctl(Path::new("/nowhere"), &["completions", "fish", "--", "kvctl", "put", "--if"]);
    assert!(completions.starts_with("--if-revision"), "{completions}");
    let manual = kvctl(Path::new("/nowhere"), &["man"]);
    assert!(manual.contains(".TH kvctl") && manual.contains("KVCTL TOKENS ADD"), "{manual}");
    let examples = kvctl(Path::new("/nowhere"), &["init", "--help"]);
    assert!(examples.contains("kvctl init c1"), "{examples}");
    assert!(manual.contains("kvctl sql .dump"), "{manual}");
    let daemon = Command::new(env!("CARGO_BIN_EXE_kvd")).arg("--help").output().unwrap();
    let help = String::from_utf8(daemon.stdout).unwrap();
    for option in ["--state-dir", "--metrics", "--heartbeat", "--pre-init-listen", "--log-file"] {
        assert!(help.contains(option), "{option} is missing in\n{help}");
    }
}

/// The whole product has fewer than 400 lines of Rust without comments.
#[test]
fn the_store_is_small() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let folders = [source.clone(), source.join("bin")];
    let files = folders.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap()).map(|entry| entry.unwrap().path());
    let rust = files.filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    let text: String = rust.map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count();
    assert!((100..400).contains(&lines), "{lines} lines");
}

/// The state directory, which stays after the test. The next run removes it.
fn tempfile_dir() -> std::path::PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kv");
    std::fs::remove_dir_all(&dir).ok();
    dir
}
