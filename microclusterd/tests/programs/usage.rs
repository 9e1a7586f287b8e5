//! Tests both binaries without a running daemon: help, usage errors and connection errors.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

const MICROCTL: &str = env!("CARGO_BIN_EXE_microctl");
const MICROCLUSTERD: &str = env!("CARGO_BIN_EXE_microclusterd");

fn run(program: &str, arguments: &[&str]) -> Output {
    Command::new(program).args(arguments).env_remove("MICROCLUSTER_STATE_DIR").stdin(Stdio::null()).output().unwrap()
}

fn microctl_at(dir: &Path, arguments: &[&str]) -> Output {
    let dir = dir.to_str().unwrap();
    run(MICROCTL, &[&["--state-dir", dir], arguments].concat())
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn help_names_every_command() {
    let output = run(MICROCTL, &["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let help = stdout(&output);
    for command in [
        "init",
        "status",
        "waitready",
        "shutdown",
        "cluster",
        "tokens",
        "certificates",
        "servers",
        "sql",
        "demo",
        "completions",
        "man",
        "--state-dir",
        "MICROCLUSTER_STATE_DIR",
    ] {
        assert!(help.contains(command), "{command} is missing in\n{help}");
    }
    assert!(!help.contains("demo-daemon"), "a hidden command is shown in\n{help}");
    let output = run(MICROCLUSTERD, &["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let help = stdout(&output);
    for option in [
        "--state-dir",
        "--heartbeat",
        "--socket-group",
        "--pre-init-listen",
        "--log-format",
        "--verbose",
        "--debug",
        "--version",
        "MICROCLUSTERD_STATE_DIR",
    ] {
        assert!(help.contains(option), "{option} is missing in\n{help}");
    }
}

#[test]
fn versions_are_printed() {
    for (program, name) in [(MICROCTL, "microctl "), (MICROCLUSTERD, "microclusterd ")] {
        let output = run(program, &["--version"]);
        assert_eq!(output.status.code(), Some(0));
        assert!(stdout(&output).starts_with(name), "{output:?}");
    }
}

#[test]
fn wrong_usage_is_exit_code_2_and_prints_nothing_on_standard_output() {
    let state_dir = ["--state-dir", "/nowhere"];
    let address = "127.0.0.1:9000";
    for (arguments, hint) in [
        (&["nope"][..], "unrecognized subcommand"),
        (&["init", "c1", address], "--bootstrap"),
        (&["init", "c1", address, "--bootstrap", "--token", "x"], "cannot be used with"),
        (&["init", "c_1", address, "--bootstrap"], "letters, digits"),
        (&["init", "c1", "300.0.0.1:9000", "--bootstrap"], "neither IP:PORT nor HOST:PORT"),
        (&["init", "c1", "127.0.0.1", "--bootstrap"], "has no port"),
        (&["init", "c1", "127.0.0.1:0", "--bootstrap"], "port 0"),
        (&["init", "c1", address, "--bootstrap", "--config", "k"], "key=value"),
        (&["init", "c1", address, "--token", ""], "token is empty"),
        (&["init", "c1", address, "--token-file", "-"], "standard input is empty"),
        (&["init", "c1", address, "--token-file", "/dev/zero"], "only the join token"),
        (&["init", "c1", address, "--token-file", "-", "--token", "x"], "cannot be used with"),
        (&["init", "c1", address, "--token-file", "-", "--restore", "x"], "cannot be used with"),
        (&["remote", "add", "prod"], "<INVITATION>"),
        (&["remote", "add", "prod", "--invitation-file", "-", "--issuer"], "cannot be used with"),
        (&["cluster", "list", "-f", "xml"], "possible values"),
        (&["tokens", "add", "c2", "-e", "3"], "1h30m"),
        (&["tokens", "add", "a b"], "letters, digits"),
        (&["demo", "--members", "0"], "1..=9"),
        (&["waitready", "-t", "soon"], "unit"),
        (&["sql"], "standard input"),
        (&["sql", ""], "empty"),
        (&["sql", ".nope"], ".schema"),
        (&["sql", ".mode csv"], "-f csv"),
        (&["sql", ".import people.csv people"], "--import FILE TABLE"),
        (&["query", "SELECT 1"], "`sql`"),
        (&["query", "https://127.0.0.1:9000/core/1.0"], "--remote"),
        (&["query", "-H", "a", "/"], "Content-Type: text/plain"),
        (&["query", "--target", "c1", "/?target=c2"], "already has a target"),
        (&["completions", "tcsh"], "bash"),
    ] {
        let output = run(MICROCTL, &[&state_dir[..], arguments].concat());
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {output:?}");
        assert_eq!(stdout(&output), "", "{arguments:?}");
        assert!(stderr(&output).contains(hint), "{arguments:?}: {}", stderr(&output));
    }
    let output = run(MICROCTL, &["status"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("--state-dir"), "{output:?}");
    let output = run(MICROCLUSTERD, &["--state-dir", "/nowhere", "--heartbeat", "0"]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

#[test]
fn the_daemon_knows_the_options_of_its_unit() {
    let unit = include_str!("../../../packaging/microclusterd.service");
    assert!(unit.contains("\nExecStart=/usr/bin/microclusterd\n"), "a flag would override /etc/default/microclusterd");
    let help = String::from_utf8(run(MICROCLUSTERD, &["--help"]).stdout).unwrap();
    let variables: Vec<_> =
        unit.lines().filter_map(|line| line.strip_prefix("Environment=")?.split_once('=')).collect();
    assert_eq!(variables.len(), 3);
    for (name, _) in variables {
        assert!(help.contains(&format!("[env: {name}=")), "{name}: {help}");
    }
}

#[test]
fn without_a_daemon_every_command_fails_and_says_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [
        &["status"][..],
        &["shutdown"],
        &["waitready", "-t", "0"],
        &["cluster", "list"],
        &["cluster", "show", "c1"],
        &["cluster", "remove", "c1", "--force"],
        &["tokens", "add", "c1"],
        &["tokens", "list", "-f", "json"],
        &["tokens", "revoke", "c1"],
        &["sql", "SELECT 1"],
        &["sql", ".dump"],
        &["init", "c1", "127.0.0.1:9000", "--bootstrap"],
    ] {
        let output = microctl_at(dir.path(), arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        assert_eq!(stdout(&output), "", "{arguments:?}");
        let said = stderr(&output);
        assert!(said.starts_with("Error: ") && said.lines().count() == 1, "{arguments:?}: {said}");
        assert!(said.contains("is the daemon running"), "{arguments:?}: {said}");
        assert!(said.contains(dir.path().to_str().unwrap()), "{arguments:?}: {said}");
    }
    drop(UnixListener::bind(dir.path().join("control.socket")).unwrap());
    let said = stderr(&microctl_at(dir.path(), &["status"]));
    assert!(said.contains("the daemon is not running"), "{said}");
}

#[test]
fn commands_that_read_the_disk_reject_an_empty_directory() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&["cluster", "list", "--local"][..], &["cluster", "edit"]] {
        let output = microctl_at(dir.path(), arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        let said = stderr(&output);
        assert!(said.contains("is not the state directory of a member: there is no daemon.yaml in it"), "{said}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the command creates no file");
    }
}

#[test]
fn the_state_directory_may_come_from_the_environment() {
    let output =
        Command::new(MICROCTL).arg("status").env("MICROCLUSTER_STATE_DIR", "/nowhere/at/all").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("/nowhere/at/all/control.socket"), "{output:?}");
}

#[test]
fn statements_are_read_from_standard_input() {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join("control.socket")).unwrap();
    let daemon = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"}") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            request.push(byte[0]);
        }
        let results = r#"{"metadata":{"Results":[{"type":"exec","columns":null,"rows":null,"rows_affected":2}]}}"#;
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{results}", results.len()).unwrap();
        String::from_utf8(request).unwrap()
    });
    let mut microctl = Command::new(MICROCTL)
        .arg("sql")
        .env("MICROCLUSTER_STATE_DIR", dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    microctl.stdin.take().unwrap().write_all(b"DELETE FROM t;\n").unwrap();
    let output = microctl.wait_with_output().unwrap();
    assert_eq!(stdout(&output), "Rows affected: 2\n");
    let request = daemon.join().unwrap();
    assert!(request.ends_with(r#"{"query":"DELETE FROM t;"}"#), "{request}");
}

#[test]
fn the_shell_asks_the_program_under_its_own_name() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let script =
            stdout(&Command::new(MICROCTL).arg0("/opt/shopctl").args(["completions", shell]).output().unwrap());
        assert!(script.replace('"', "").contains(&format!(" shopctl completions {shell} -- ")), "{script}");
    }
}

#[test]
fn completion_needs_no_daemon() {
    let config = tempfile::tempdir().unwrap();
    let silent = UnixListener::bind(config.path().join("control.socket")).unwrap();
    for (line, expected) in [
        ("wait", "waitready"),
        ("tokens add --exp", "--expire-after"),
        ("restore Cargo.t", "Cargo.toml"),
        ("--remote Cargo.t", ""),
        ("--state-dir /nowhere cluster remove c", ""),
        ("cluster remove c", ""),
    ] {
        let mut command = Command::new(MICROCTL);
        command.args(["completions", "fish", "--", "microctl"]).args(line.split(' '));
        let output = command
            .env("XDG_CONFIG_HOME", config.path())
            .env("MICROCLUSTER_STATE_DIR", config.path())
            .output()
            .unwrap();
        assert_eq!(stdout(&output).split(['\t', '\n']).next(), Some(expected), "{line}");
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    }
    silent.set_nonblocking(true).unwrap();
    assert_eq!(silent.incoming().take_while(Result::is_ok).count(), 1, "only the last line needs this daemon");
}

#[test]
fn the_manual_is_complete() {
    let manual = stdout(&run(MICROCTL, &["man"]));
    assert!(manual.contains(".TH microctl"), "{manual}");
    assert!(manual.contains("MICROCTL TOKENS ADD") && manual.contains("expire\\-after"));
    assert!(!manual.contains("DEMO-DAEMON"));
}

#[test]
fn closing_standard_output_is_no_error() {
    let mut microctl = Command::new(MICROCTL)
        .args(["completions", "bash"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Writing to a pipe without a reader fails.
    drop(microctl.stdout.take());
    let output = microctl.wait_with_output().unwrap();
    assert_eq!(stderr(&output), "");
    assert_eq!(output.status.code(), Some(0));
}

/// As a daemon that may open no more files: the system accepts connections for it, and nobody responds.
#[test]
fn a_daemon_that_responds_to_nothing_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let _socket = UnixListener::bind(dir.path().join("control.socket")).unwrap();
    let mut command = Command::new(MICROCTL);
    command.arg("--state-dir").arg(dir.path()).args(["cluster", "list"]).stderr(Stdio::piped()).stdout(Stdio::null());
    let mut process = command.spawn().unwrap();
    let mut said = [0; 200];
    // Blocks until the first line, which must come while the command still waits.
    let length = process.stderr.as_mut().unwrap().read(&mut said).unwrap();
    let (said, has_ended) = (String::from_utf8_lossy(&said[..length]), process.try_wait().unwrap());
    assert!(said.contains("not responding on its control socket") && has_ended.is_none(), "{said} {has_ended:?}");
    process.kill().unwrap();
    process.wait().unwrap();
}

#[test]
fn a_tip_names_what_people_mean_and_nothing_that_destroys() {
    for (words, tip) in [
        ("members", "'cluster list'"),
        ("nodes", "'cluster list'"),
        ("dashboard", "'console'"),
        ("restart", "systemctl"),
        ("statsu", "'status'"),
        ("cluster lst", "'cluster list'"),
        ("stop", "stops this daemon"),
        ("cluster status", "mean 'cluster list'?"),
        ("cluster ls", "mean 'cluster list'?"),
        ("--state-dir users cluster ls", "mean 'cluster list'?"),
        ("users sql ls", "mean 'users sql list'?"),
        ("token add c2", "mean 'tokens'?"),
        ("tokens remove c2", "mean 'tokens revoke'?"),
        ("tokens delete c2", "mean 'tokens revoke'?"),
        ("api", "'query PATH'"),
        ("snapshot save x.db", "'backup FILE'"),
        ("cluster list --json", "'-f json'"),
        ("--json status", "'-f json'"),
        ("sql x -o json", "'-f json'"),
        ("cluster remove c2 --json", "to pass '--json' as a value"),
        ("upgrade", "'cluster upgrade'"),
        ("tokens create c4", "'tokens add'"),
        ("cluster rename shop", "--name"),
        ("sql SELECT 1", "in quotes"),
        ("users sql grant shop --read a b", "with commas"),
        ("cluster reset", "'cluster --help' lists"),
        ("cluster remov", "'cluster --help' lists"),
        ("cluster repar", "'cluster --help' lists"),
        ("tokens revok", "'tokens --help' lists"),
        ("tokens stop", "'tokens --help' lists"),
        ("remove c2", "'--help' lists"),
        ("rest", "'--help' lists"),
        ("demo-d", "'demo'"),
    ] {
        let output = run(MICROCTL, &words.split(' ').collect::<Vec<_>>());
        let text = stderr(&output);
        assert!(output.status.code() == Some(2) && text.contains(tip), "{words}: {text}");
        for command in ["'reset'", "'restore'", "remove'", "repair'", "'servers'", "'demo-daemon'"] {
            assert!(!text.lines().skip(1).any(|tip| tip.contains(command)), "{words}: {text}");
        }
    }
}

#[test]
#[cfg(not(feature = "apiserver"))]
fn a_flag_or_command_of_an_absent_feature_says_how_to_get_it() {
    for output in [
        run(MICROCLUSTERD, &["--hrana"]),
        run(MICROCLUSTERD, &["--apiserver=127.0.0.1:6443"]),
        Command::new(MICROCLUSTERD).env("MICROCLUSTERD_APISERVER", "127.0.0.1:6443").output().unwrap(),
        run(MICROCTL, &["envtest"]),
        run(MICROCTL, &["envtest", "--controllers", "--", "true"]),
    ] {
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(stderr(&output).contains("--features microclusterd/apiserver"), "{output:?}");
    }
}

#[test]
#[cfg(feature = "apiserver")]
fn envtest_runs_a_command_next_to_a_server() {
    let output = run(MICROCTL, &["envtest", "--", "sh", "-c", r#"echo "$KUBECONFIG"; cat "$KUBECONFIG"; exit 7"#]);
    let text = stdout(&output);
    let (path, kubeconfig) = text.split_once('\n').unwrap();
    assert_eq!(output.status.code(), Some(7));
    assert!(kubeconfig.contains("https://127.0.0.1:") && !Path::new(path).exists(), "{text}");
}

#[test]
#[cfg(feature = "apiserver")]
fn envtest_writes_programs_that_take_the_flags_of_kubernetes() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    assert_eq!(stdout(&run(MICROCTL, &["envtest", "--dir", &path("it's")])), path("it's") + "\n");
    let server = path("it's/kube-apiserver");
    assert!(run(&server, &["--help"]).status.success());

    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(path("apiserver.crt"), pair.cert.pem()).unwrap();
    std::fs::write(path("apiserver.key"), pair.signing_key.serialize_pem()).unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = format!("--secure-port={}", taken.local_addr().unwrap().port());
    let output = run(&server, &["--cert-dir", &path(""), "--feature-gates=A=true", "--allow-privileged", &port]);
    let errors = String::from_utf8(output.stderr).unwrap();
    let [warning, error] = errors.lines().collect::<Vec<_>>()[..] else { panic!("{errors}") };
    assert!(warning.contains("--feature-gates has no effect") && error.contains("cannot listen on"), "{errors}");

    std::fs::write(path("etcd"), "the real one").unwrap();
    assert!(!run(MICROCTL, &["envtest", "--dir", &path("")]).status.success());
    assert_eq!(std::fs::read_to_string(path("etcd")).unwrap(), "the real one");
}

#[test]
fn a_usage_error_escapes_the_argument_that_it_repeats() {
    let value = "a\nb\u{202e}c\u{9b}d";
    let flag = format!("--{value}");
    for arguments in [&[value][..], &["status", &flag], &["status", "-f", value], &["cluster", "remove", value]] {
        let output = run(MICROCTL, arguments);
        let said = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{said:?}");
        assert!(said.contains(r"a\nb\u202ec\u009bd"), "{said:?}");
        assert!(!said.contains("a\nb") && !said.contains(['\u{202e}', '\u{9b}']), "{said:?}");
    }
}
