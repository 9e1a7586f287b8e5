//! Each flag and its variable against an application that sets every setting.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use microcluster::Daemon;
use microcluster::axum::http::Method;
use microcluster_client::Client;

use super::*;
use crate::log::Log;

const DAILY: Duration = Duration::from_hours(24);
const MIB: u64 = 1 << 20;

/// A flag, its value, and the builder calls that have the same effect.
type Row = (&'static str, &'static str, fn(Builder) -> Builder);

const ROWS: &[Row] = &[
    ("heartbeat", "10s", |it| it.heartbeat_interval(seconds(10))),
    ("voters", "3", |it| it.voters(3)),
    ("stand-bys", "3", |it| it.stand_bys(3)),
    ("keep-vote", "false", |it| it.keep_vote(false)),
    ("skip-entry", ENTRY, |it| it.skip_entries(ENTRY.parse().unwrap())),
    ("listen", "127.0.0.2:1", |it| it.listen("127.0.0.2:1")),
    ("socket-group", "operators", |it| it.socket_group("operators")),
    ("pre-init-listen", "127.0.0.2:2", |it| it.pre_init_listen("127.0.0.2:2")),
    ("register", "other", |mut it| {
        it.settings_mut().unattended.bootstrap = None;
        it.register("other", 1)
    }),
    ("register-port", "2", |it| it.register("ticket", 2)),
    ("bootstrap", "other", |it| it.bootstrap("other")),
    ("allow-plain-http", "off", |it| it.allow_plain_http(false)),
    ("server-origin", "a=tauri://b,c=http://d", |mut it| {
        it.settings_mut().server_origins = vec![("a".into(), "tauri://b".into()), ("c".into(), "http://d".into())];
        it
    }),
    ("health-listen", "127.0.0.2:3", |it| it.health_listen("127.0.0.2:3")),
    ("shutdown-delay", "0s", |it| it.shutdown_delay(Duration::ZERO)),
    ("audit-log", "other", |it| it.audit_log("other")),
    ("proxy-protocol-from", "127.0.0.2", |it| it.proxy_protocol_from("127.0.0.2")),
    ("requests", "4096", |it| it.requests_max(4096)),
    ("memory-budget", "64MiB", |it| it.memory_budget(64 * MIB)),
    ("temp-file-limit", "64MiB", |it| it.temp_file_limit(64 * MIB)),
    ("wal-limit", "64MiB", |it| it.wal_limit(64 * MIB)),
    ("operation-record-count", "9", |it| it.operation_records_max(9)),
    ("operation-record-bytes", "64MiB", |it| it.operation_bytes_max(64 * MIB)),
    ("operation-record-retention", "9s", |it| it.operation_retention(seconds(9))),
    ("request-timeout", "9s", |it| it.request_timeout(seconds(9))),
    ("write-timeout", "5s", |it| it.write_timeouts(timeouts().execution(seconds(5)))),
    ("write-queue-timeout", "30s", |it| it.write_timeouts(timeouts().queue(seconds(30)))),
    ("transaction-idle-timeout", "1s", |it| it.write_timeouts(timeouts().idle(seconds(1)))),
    ("migration-timeout", "10m", |it| it.write_timeouts(timeouts().migration(seconds(600)))),
    ("backup-every", "9s", |it| it.backups(schedule(9).dir("local")).backups_to(bucket("own"), schedule(9))),
    ("backup-keep", "7", |it| {
        it.backups(schedule(60).dir("local").kept(7)).backups_to(bucket("own"), schedule(70).kept(7))
    }),
    ("backup-dir", "other", |it| it.backups(schedule(60).dir("other"))),
    ("backup-to", "s3://backups/other", |it| it.backups_to(bucket("other"), schedule(70))),
    ("backup-key", "none", |it| it.backups_to(bucket("own").unencrypted(), schedule(70))),
    ("backup-log-every", "5s", |it| it.backups_to(bucket("own"), schedule(70).log_every(seconds(5)))),
];

const ENTRY: &str = "0123456789ab:1:2";
/// Names the flag whose variable a child process of the test has.
const FLAG: &str = "TESTED_FLAG";

/// A test cannot change its own environment, so it runs itself once for each variable.
#[test]
fn each_flag_and_variable_overrides_only_its_own_field() {
    if let Ok(flag) = std::env::var(FLAG) {
        return match ROWS.iter().find(|(name, ..)| *name == flag) {
            Some((.., change)) => assert_applies(&[], application(), change(application())),
            None => check_flags(),
        };
    }
    // No request is sent to it.
    let (dir, s3) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    std::fs::write(dir.path().join("key"), "0123456789abcdef".repeat(4)).unwrap();
    let variable = |flag: &str| format!("MICROCLUSTERD_{}", flag.to_uppercase().replace('-', "_"));
    let mut runs: Vec<_> = ROWS.iter().map(|(flag, value, _)| (*flag, variable(flag), *value)).collect();
    // Neither value is a choice.
    runs.extend([("", variable("keep-vote"), ""), ("", variable("allow-plain-http"), "flase")]);
    for (flag, variable, value) in runs {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        test.arg("each_flag_and_variable").current_dir(dir.path()).env_clear().env(FLAG, flag).env(variable, value);
        test.env("AWS_ENDPOINT_URL", format!("http://{}", s3.local_addr().unwrap()));
        let output = test.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("1 passed"), "{flag}: {report}");
    }
}

fn check_flags() {
    assert_applies(&[], application(), application());
    for (flag, value, change) in ROWS.iter().filter(|(flag, ..)| !["keep-vote", "allow-plain-http"].contains(flag)) {
        assert_ne!(describe(&change(application())), describe(&application()), "{flag}");
        assert_applies(&[&format!("--{flag}={value}")], application(), change(application()));
    }
    let off = application().keep_vote(false).allow_plain_http(false);
    assert_applies(&["--keep-vote", "--allow-plain-http"], off, application());

    let empty = || Daemon::builder("state");
    let automatic = || empty().auto_init("127.0.0.1:1").member_name("a").join_token(Some("token".into()));
    assert_applies(&["--bootstrap=file"], automatic(), empty().bootstrap("file"));
    assert_applies(&["--register=file", "--register-port=1"], automatic(), empty().register("file", 1));
    assert_applies(&["--backup-keep=1"], empty(), empty());
    assert_applies(&["--backup-every=9s"], empty(), empty().backups(BackupSchedule::every(seconds(9))));
    assert_applies(&["--backup-dir=a"], empty(), empty().backups(BackupSchedule::every(DAILY).dir("a")));
    let remote = |every| empty().backups_to(bucket("own"), BackupSchedule::every(every));
    assert_applies(&["--backup-to=s3://backups/own", "--backup-key=key"], empty(), remote(DAILY));
    assert_applies(&["--backup-every=9s"], remote(Duration::ZERO), remote(seconds(9)));
    for (flag, missing) in [
        ("--register=a", "--register-port"),
        ("--backup-key=a", "--backup-to"),
        ("--backup-log-every=1s", "--backup-to"),
    ] {
        assert!(options(&[flag]).apply(empty()).unwrap_err().to_string().contains(missing), "{flag}");
    }
}

#[test]
fn a_flag_replaces_an_invalid_address_of_the_application() {
    let empty = || Daemon::builder("state");
    assert_applies(&["--listen=[::1]:1"], empty().listen(""), empty().listen("[::1]:1"));
    assert_applies(&["--pre-init-listen=[::1]:1"], empty().pre_init_listen(""), empty().pre_init_listen("[::1]:1"));
    assert_applies(&["--health-listen=[::1]:1"], empty().health_listen(""), empty().health_listen("[::1]:1"));
    assert_applies(&["--bootstrap=file"], empty().auto_init(""), empty().bootstrap("file"));
    assert_applies(&["--listen=[::1]:1"], empty().health_listen(""), empty().health_listen("").listen("[::1]:1"));
}

#[test]
fn every_flag_has_a_test() {
    let flags = |command: Command| -> BTreeSet<String> {
        command.get_arguments().filter_map(|flag| Some(flag.get_long()?.to_owned())).collect()
    };
    let settings = &flags(Options::augment_args(Command::new("all"))) - &flags(Log::augment_args(Command::new("log")));
    assert_eq!(settings, ROWS.iter().map(|(flag, ..)| *flag).chain(["issuers"]).map(str::to_owned).collect());
}

#[tokio::test]
async fn the_issuers_of_the_operator_replace_those_of_the_application() {
    let (dir, issuer) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let file = |name: &str| {
        let url = format!("https://{}", issuer.local_addr().unwrap());
        let text = format!("- {{name: {name}, url: '{url}', audience: a, groups: {{a: viewers}}}}\n");
        std::fs::write(dir.path().join(name), text).map(|()| dir.path().join(name)).unwrap()
    };
    let state = dir.path().join("state");
    let builder = Daemon::builder(&state).issuers(Issuers::read(file("own")).unwrap());
    let flag = format!("--issuers={}", file("other").display());
    let daemon = options(&[&flag]).apply(builder).unwrap().start().await.unwrap();
    let client = Client::unix(state.join("control.socket"));
    let issuers: Vec<microcluster_client::Issuer> = client.query(Method::GET, "/core/1.0/issuers", ()).await.unwrap();
    assert_eq!(issuers.iter().map(|issuer| issuer.name.as_str()).collect::<Vec<_>>(), ["other"]);
    daemon.shutdown().await;
}

#[tokio::test]
async fn an_origin_that_cannot_be_allowed_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    for (value, reason) in [("web=https://a.example", "does not exist"), ("http=a.example", "not a valid origin")] {
        let builder = Daemon::builder(dir.path()).router("127.0.0.1:1", microcluster::axum::Router::new());
        let builder = options(&["--server-origin", value]).apply(builder).unwrap();
        let error = builder.start().await.map(drop).unwrap_err().to_string();
        assert!(error.contains(value) && error.contains(reason), "{error}");
    }
}

/// Sets every setting to another value than its default and than its row.
fn application() -> Builder {
    Daemon::builder(Path::new("state"))
        .heartbeat_interval(seconds(2))
        .voters(5)
        .stand_bys(1)
        .keep_vote(true)
        .skip_entries("0123456789ab:1:1".parse().unwrap())
        .listen("127.0.0.1:1")
        .socket_group("application")
        .pre_init_listen("127.0.0.1:2")
        .register("ticket", 1)
        .bootstrap("bootstrap")
        .allow_plain_http(true)
        .health_listen("127.0.0.1:3")
        .shutdown_delay(seconds(3))
        .audit_log("audit")
        .proxy_protocol_from("127.0.0.1")
        .requests_max(8)
        .memory_budget(40 * MIB)
        .temp_file_limit(41 * MIB)
        .wal_limit(42 * MIB)
        .operation_records_max(4)
        .operation_bytes_max(43 * MIB)
        .operation_retention(seconds(4))
        .request_timeout(seconds(5))
        .write_timeouts(timeouts())
        .backups(schedule(60).dir("local"))
        .backups_to(bucket("own"), schedule(70))
}

fn timeouts() -> WriteTimeouts {
    WriteTimeouts::default().execution(seconds(11)).queue(seconds(12)).idle(seconds(13)).migration(seconds(14))
}

fn schedule(interval: u64) -> BackupSchedule {
    BackupSchedule::every(seconds(interval)).kept(2).log_every(seconds(1))
}

fn bucket(prefix: &str) -> BackupBucket {
    BackupBucket::open(&format!("s3://backups/{prefix}")).unwrap().encrypted("key").unwrap()
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn options(flags: &[&str]) -> Options {
    let command = Options::augment_args(Command::new("daemon").no_binary_name(true));
    Options::from_arg_matches(&command.try_get_matches_from(flags).unwrap()).unwrap()
}

/// All settings of a builder, except the issuers.
fn describe(builder: &Builder) -> String {
    format!("{builder:#?}\n{:#?}", builder.current_bucket())
}

#[track_caller]
fn assert_applies(flags: &[&str], application: Builder, expected: Builder) {
    let applied = options(flags).apply(application).unwrap();
    let (applied, expected) = (describe(&applied), describe(&expected));
    assert_eq!(
        applied.lines().zip(expected.lines()).find(|(applied, expected)| applied != expected),
        None,
        "{flags:?}"
    );
}
