//! Whatever happens on one member, `status` reports it on every member, and one member exports it.

mod rules;

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use cluster_tests::{Authority, self_signed};
use microcluster::diagnosis::{self, Problem, Survey};
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{BackupSchedule, Builder, Endpoint, Error, Issuers, Resources, Response, Server, State};
use microcluster_client::{Client, KeyPair, Timestamp};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer};

use crate::lifecycle::journal::{microctl_at, status_shows};

const HEALTHY: &str = "The cluster is healthy.";
const HOUR: Duration = Duration::from_hours(1);

async fn survey(member: &Member) -> Survey {
    let report = eventually("a report", async || member.client().daemon_status().await).await;
    Survey::take(&member.client(), report).await
}

/// Waits until every member finds exactly the `own` problems of `affected` and the `verdicts` on the cluster, and
/// exports only its share of them.
async fn all_report(cluster: &Cluster, affected: usize, own: &[&str], verdicts: &[&str]) {
    let name = cluster.member(affected).name();
    let kinds = |problems: &[Problem]| problems.iter().map(Problem::kind).collect::<BTreeSet<_>>();
    for member in cluster.members() {
        eventually(&format!("{} reports {own:?} of {name}, and {verdicts:?}", member.name()), async || {
            let (survey, now) = (survey(member).await, Timestamp::now());
            let (found, exported) = (diagnosis::of(&survey, now), diagnosis::exported(&survey, now));
            let is_leader = survey.report.leader.is_some_and(|leader| leader.name == *member.name());
            let share = own.iter().filter(|_| member.name() == name).chain(verdicts.iter().filter(|_| is_leader));
            let is_right = kinds(&found) == own.iter().chain(verdicts).copied().collect()
                && kinds(&exported) == share.copied().collect()
                && found.iter().all(|problem| problem.to_string().contains(name.as_str()));
            is_right.then_some(()).ok_or(format!("{found:?}; exported: {exported:?}"))
        })
        .await;
    }
}

/// The upgrade gate of `affected` names exactly the problems that it exports as its own, and the other gates are open.
async fn assert_only_its_gate_is_closed(cluster: &Cluster, affected: usize) {
    for member in cluster.members() {
        eventually("the gate agrees with the diagnosis", async || {
            let report = member.client().upgrade_report().await.map_err(|error| error.to_string())?;
            let mut own = diagnosis::exported(&survey(member).await, Timestamp::now());
            own.retain(|problem| problem.kind() != "setting");
            let is_right = report.is_settled == (member.name() != cluster.member(affected).name())
                && own.iter().map(ToString::to_string).eq(report.application_problems.iter().cloned());
            is_right.then_some(()).ok_or(format!("{own:?}, but {report:?}"))
        })
        .await;
    }
}

fn api() -> Resources {
    Resources::at("1.0").endpoint(Endpoint::new("hello").get(async || Ok::<_, Error>(Response::empty())))
}

fn write_pair(dir: &Path, name: &str, pair: &KeyPair) {
    fs::write(dir.join(format!("{name}.key")), pair.key.expose()).unwrap();
    fs::write(dir.join(format!("{name}.crt")), &pair.cert).unwrap();
}

fn with_sni_certificates(builder: Builder, dir: &Path, names: &[&str]) -> Builder {
    let server = names.iter().fold(Server::listen(address_free().to_string()).resources(api()), |server, name| {
        server.sni_certificate(dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))
    });
    builder.server("sites", server)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_faults_of_each_member_are_reported_by_all_and_exported_by_one() {
    let (files, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (dir, faulty) = (files.path().to_owned(), Arc::new(AtomicUsize::new(usize::MAX)));
    write_pair(&dir, "expired", &Authority::new().sign("a.example", -9, -1));
    let issuer = format!("- name: corp\n  url: http://{}\n  audience: db\n  groups: {{ops: admins}}\n", address_free());
    fs::write(dir.join("issuers"), issuer).unwrap();
    let selected = faulty.clone();
    let mut cluster = Cluster::start_each(3, move |index, builder| {
        if index != selected.load(Ordering::SeqCst) {
            return builder;
        }
        with_sni_certificates(builder, &dir, &["expired", "missing"])
            .server("public", Server::listen(taken.local_addr().unwrap().to_string()).resources(api()))
            .check("images", async |_| Err(Error::unavailable("they are not mounted")))
            .member_job("reload", [""; 0], HOUR, async |_| Err(Error::unavailable("the service is down")))
            .issuers(Issuers::read(dir.join("issuers")).unwrap())
            .backups(BackupSchedule::every(Duration::from_secs(1)).dir(dir.join("issuers/backups")))
    })
    .await;
    let own = [
        "backup",
        "certificate",
        "check",
        "closed_server",
        "disk_nearly_full",
        "issuer",
        "renewal",
        "task",
        "unusable_certificate",
    ];
    for index in 0..3 {
        let member = cluster.member_mut(index);
        member.stop().await;
        faulty.store(index, Ordering::SeqCst);
        write_pair(member.dir(), "server_next", &self_signed("other"));
        fs::write(member.dir().join("database/free-bytes"), "900000000").unwrap();
        write_pair(files.path(), "missing", &self_signed("b.example"));
        member.start().await;
        fs::remove_file(files.path().join("missing.key")).unwrap();
        if index == 0 {
            let lead = async || microctl_at(member.dir(), &["cluster", "leader", "n1"]).await;
            eventually("the faulty member leads", async || lead().await.code.filter(|code| *code == 0).ok_or("no"))
                .await;
        }
        all_report(&cluster, index, &own, &["setting"]).await;
        assert_eq!(microctl_at(cluster.member((index + 1) % 3).dir(), &["status", "--check"]).await.code, Some(1));
        assert_only_its_gate_is_closed(&cluster, index).await;

        let member = cluster.member_mut(index);
        member.stop().await;
        faulty.store(usize::MAX, Ordering::SeqCst);
        for file in ["server_next.crt", "server_next.key", "database/free-bytes"] {
            fs::remove_file(member.dir().join(file)).unwrap();
        }
        member.start().await;
        all_report(&cluster, index, &[], &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_one_problem_with_one_exporter() {
    let cluster = Cluster::start(3, |builder| builder).await;
    for index in 0..3 {
        let file = cluster.member(index).dir().join("database/free-bytes");
        fs::write(&file, "1").unwrap();
        all_report(&cluster, index, &["disk_full"], &[]).await;
        if index == 0 {
            let series = eventually("the metric has a problem", async || {
                let metrics = cluster.member(index).client().metrics().await.unwrap();
                let lines = metrics.lines().filter(|line| line.starts_with("microcluster_problems{"));
                Some(lines.collect::<String>()).filter(|series| !series.is_empty()).ok_or("none")
            });
            assert_eq!(series.await, "microcluster_problems{kind=\"disk_full\"} 1.0");
        }
        fs::remove_file(file).unwrap();
        all_report(&cluster, index, &[], &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_piece_of_evidence_that_is_withheld_is_a_problem() {
    let cluster = Cluster::start(3, |builder| builder).await;
    let found = |survey: &Survey| diagnosis::of(survey, Timestamp::now());
    let mut survey = eventually("the cluster is healthy", async || {
        let survey = survey(cluster.member(0)).await;
        found(&survey).pop().map_or(Ok(survey), Err)
    })
    .await;
    let assert_lacks = |survey: &Survey, name: &str, piece: &str| match &found(survey)[..] {
        [Problem::Incomplete { member, what, .. }] if member == name && what.contains(piece) => {}
        problems => panic!("without {piece} of {name}: {problems:?}"),
    };
    for (name, record) in survey.probes.clone() {
        let fields = serde_json::to_value(&record).unwrap().as_object().unwrap().clone();
        for field in fields.keys() {
            let mut rest = fields.clone();
            rest.remove(field);
            // These may be empty on a healthy member, so the member has to declare their loss.
            if ["links", "divergence", "fault_tolerance", "tasks", "certificate_mismatches"].contains(&field.as_str()) {
                rest.insert("missing".to_owned(), serde_json::json!({field: "it failed"}));
            }
            survey.probes.insert(name.clone(), serde_json::from_value(rest.into()).unwrap());
            assert_lacks(&survey, name.as_str(), field);
        }
        survey.probes.remove(&name);
        assert_lacks(&survey, name.as_str(), "its health");
        survey.probes.insert(name, record);
    }
    survey.members.clear();
    assert_lacks(&survey, "n1", "the list of members");
}

/// The job blocks the only thread of the application, so neither the check nor any timer there can run.
#[tokio::test(flavor = "multi_thread")]
async fn a_hung_member_job_is_reported_although_it_blocks_the_application() {
    let (release, released) = mpsc::channel::<()>();
    let released = Arc::new(std::sync::Mutex::new(released));
    let cluster = Cluster::start(2, move |builder| {
        let released = released.clone();
        let reload = move |state: State| {
            if state.state_dir().join("hang").exists() {
                released.lock().unwrap().recv_timeout(cluster_tests::DEADLINE).ok();
            }
            async { Ok(()) }
        };
        builder
            .schema(["CREATE TABLE hosts (name)"])
            .hook_timeout(Duration::from_secs(2))
            .check("images", async |_| Ok(()))
            .member_job("hosts", ["hosts"], HOUR, reload)
    })
    .await;
    status_shows(cluster.member(0).dir(), HEALTHY).await;
    fs::write(cluster.member(1).dir().join("hang"), "").unwrap();
    cluster.member(0).state().database().unwrap().execute("INSERT INTO hosts VALUES ('a')", ()).await.unwrap();
    all_report(&cluster, 1, &["check", "incomplete_diagnosis", "task"], &[]).await;
    status_shows(cluster.member(0).dir(), "\"member job hosts\" is failing on n2: its run has not finished").await;
    drop(release);
    status_shows(cluster.member(0).dir(), HEALTHY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_periodic_run_is_a_problem_only_once_a_change_waits_for_it() {
    const TIMEOUT: Duration = Duration::from_millis(300);
    async fn clean_up(state: State) -> Result<(), Error> {
        let client = Client::unix(state.state_dir().join("control.socket"));
        let becomes_overdue = || async {
            tokio::time::sleep(2 * TIMEOUT).await;
            client
                .daemon_status()
                .await
                .is_ok_and(|it| it.tasks.get("member job cleanup").is_some_and(|it| it.is_failing))
        };
        if becomes_overdue().await {
            // A change has started this run.
            return Ok(());
        }
        state.database()?.execute("INSERT INTO hosts VALUES ('a')", ()).await?;
        if becomes_overdue().await {
            fs::write(state.state_dir().join("seen"), "")?;
        }
        Ok(())
    }
    let cluster = Cluster::start(1, |builder| {
        let builder = builder.schema(["CREATE TABLE hosts (name)"]).hook_timeout(TIMEOUT);
        builder.member_job("cleanup", ["hosts"], Duration::from_secs(4), clean_up)
    })
    .await;
    eventually("a run becomes overdue with a change", async || fs::metadata(cluster.member(0).dir().join("seen")))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_healthy_only_if_a_client_would_accept_it() {
    let issue = |ca_expiry_year, usage| {
        let (mut ca, ca_key) = (CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        ca.distinguished_name.push(DnType::CommonName, "Issuer");
        (ca.is_ca, ca.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(ca_expiry_year, 1, 1));
        let chain = ca.self_signed(&ca_key).unwrap().pem();
        let (mut leaf, key) =
            (CertificateParams::new(["a.example".into()]).unwrap(), rcgen::KeyPair::generate().unwrap());
        leaf.extended_key_usages = vec![usage];
        let cert = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap().pem() + &chain;
        KeyPair { cert, key: microcluster_client::Secret::new(key.serialize_pem()), ca: String::new() }
    };
    let files = tempfile::tempdir().unwrap();
    let dir = files.path().to_owned();
    write_pair(&dir, "good", &issue(4000, ExtendedKeyUsagePurpose::ServerAuth));
    write_pair(&dir, "client", &issue(4000, ExtendedKeyUsagePurpose::ClientAuth));
    write_pair(&dir, "early", &Authority::new().sign("a.example", 1, 90));
    write_pair(&dir, "orphan", &issue(2020, ExtendedKeyUsagePurpose::ServerAuth));
    let names = ["good", "client", "early", "orphan"];
    let cluster = Cluster::start(1, move |builder| with_sni_certificates(builder, &dir, &names)).await;
    let member = cluster.member(0);
    // It lacks the server's address, which is only a warning.
    let installed = Authority::new().intermediate().sign("b.example", -1, 90);
    member.client().set_certificate(&"sites".parse().unwrap(), &installed).await.unwrap();
    let unusable = member.client().probe().await.unwrap().unusable_certificates;
    let reasons = ["lacks serverAuth", "is not valid before", "its CA, CN=Issuer, has expired"];
    assert_eq!(unusable.len(), reasons.len(), "{unusable:?}");
    assert!(unusable.values().zip(reasons).all(|(found, reason)| found.contains(reason)), "{unusable:?}");

    names.iter().for_each(|name| write_pair(files.path(), name, &installed));
    status_shows(member.dir(), HEALTHY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_a_removed_job_is_not_reported() {
    static RELEASE: AtomicUsize = AtomicUsize::new(1);
    let mut cluster = Cluster::start(1, |builder| match RELEASE.load(Ordering::Relaxed) {
        1 => builder.persistent_job("report", HOUR, async |_| Err(Error::internal("no mail"))),
        _ => builder,
    })
    .await;
    status_shows(cluster.member(0).dir(), "The job report is failing").await;
    RELEASE.store(2, Ordering::Relaxed);
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    status_shows(cluster.member(0).dir(), HEALTHY).await;
}
