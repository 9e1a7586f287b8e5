//! A new user's first steps: pasting the quick start into a shell, and interrupting a benchmark.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

/// Ends a shell with all that it has started.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        kill_process_group(Pid::from_child(&self.0), Signal::KILL).ok();
        self.0.wait().ok();
    }
}

/// Runs a script with the programs in its path, a directory of its own for `/tmp`, and free ports. Returns its output.
fn paste(script: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut script = script.replace("/tmp/", &format!("{}/", dir.path().display()));
    // Connections begin at 127.0.0.1, so at another address a port stays free until its daemon starts.
    let host = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), 1);
    let listeners = [9001, 9002, 9003].map(|port| (port, TcpListener::bind((host, 0)).unwrap()));
    for (port, listener) in listeners {
        script = script.replace(&format!("127.0.0.1:{port}"), &listener.local_addr().unwrap().to_string());
    }
    let programs = Path::new(env!("CARGO_BIN_EXE_microctl")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    // No pipe, because the daemons would keep it open.
    let log = dir.path().join("output");
    let file = fs::File::create(&log).unwrap();
    let mut command = Command::new("timeout");
    command.args(["300", "bash", "-ec", &script]).env("PATH", path).env_remove("MICROCLUSTER_STATE_DIR");
    command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file).process_group(0);
    let status = Shell(command.spawn().unwrap()).0.wait().unwrap();
    let output = fs::read_to_string(log).unwrap();
    assert!(status.success(), "{status}:\n{output}");
    output
}

#[test]
fn the_first_page_works_when_it_is_pasted() {
    let lines: Vec<_> = include_str!("../../../doc/start.md").lines().collect();
    let commands = lines.windows(2).filter_map(|pair| {
        let command = pair[0].strip_prefix("$ ")?;
        let is_left_out = ["cargo ", "curl ", " bench "].iter().any(|word| command.contains(word));
        (!is_left_out).then(|| format!("{}{command}\n", if pair[1].starts_with("Error:") { "! " } else { "" }))
    });
    let output = paste(&commands.collect::<String>());
    for text in ["UNIQUE constraint failed", "UNREACHABLE", "| still here |", "of the cluster first;"] {
        assert!(output.contains(text), "{text:?} is missing in\n{output}");
    }
}

#[test]
fn a_bench_that_is_broken_off_drops_its_table() {
    let output = paste(
        r#"export MICROCLUSTER_STATE_DIR=/tmp/c1
        microclusterd --state-dir /tmp/c1 &
        microctl waitready
        microctl init c1 127.0.0.1:9001 --bootstrap
        microctl sql "CREATE TABLE mine (a)"
        microctl bench --clients 1 --seconds 200 &
        until microctl sql .tables | grep -q microctl_bench; do sleep 0.1; done
        kill -TERM $!
        wait $! || echo "exit code $?"
        echo "tables: $(microctl sql .tables)."
        microctl sql .help"#,
    );
    for text in ["was interrupted", "exit code 1", "tables: mine.", ".schema"] {
        assert!(output.contains(text), "{text:?} is missing in\n{output}");
    }
}
