//! PostgreSQL with two standbys, of which one must sync each commit. It listens only on Unix sockets.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster_tests::eventually;
use cluster_tests::pgbench::{TABLES, Workload, schema};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

/// PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;

pub struct Postgres {
    programs: PathBuf,
    dir: TempDir,
    servers: Vec<Child>,
}

impl Postgres {
    pub async fn start(programs: &Path, preload: Option<&Path>) -> Postgres {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o700)).unwrap();
        std::os::unix::fs::chown(&dir, geteuid().is_root().then_some(NOBODY), None).unwrap();
        let mut postgres = Postgres { programs: programs.canonicalize().unwrap(), dir, servers: Vec::new() };
        postgres.run("initdb", &["-D", "5432", "-A", "trust", "-U", "postgres"]).unwrap();
        postgres.serve("5432", preload);
        eventually("PostgreSQL starts", async || postgres.sql("SELECT 1")).await;
        for sql in schema().iter().map(String::as_str).chain(["VACUUM ANALYZE"]) {
            postgres.sql(sql).unwrap();
        }
        for port in ["5433", "5434"] {
            postgres.run("pg_basebackup", &["-D", port, "-R", "-c", "fast"]).unwrap();
            postgres.serve(port, preload);
        }
        postgres.sql("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'").unwrap();
        postgres.sql("SELECT pg_reload_conf()").unwrap();
        eventually("both standbys are synchronous", async || {
            let count = postgres.sql("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")?;
            (count.trim() == "2").then_some(()).ok_or(count)
        })
        .await;
        postgres
    }

    /// Transactions per second, through pgbench with prepared statements.
    pub fn rate(&self, workload: Workload, clients: usize, seconds: u64) -> f64 {
        let mut script = TABLES.map(|(table, rows)| format!("\\set {table} random(1, {rows})\n")).concat();
        script += "\\set delta random(-5000, 5000)\nBEGIN;\n";
        for (sql, names) in workload.statements(TABLES.map(|(table, _)| table), "delta") {
            script += &names.iter().fold(format!("{sql};\n"), |sql, name| sql.replacen('?', &format!(":{name}"), 1));
        }
        std::fs::write(self.dir.path().join("script"), script + "COMMIT;\n").unwrap();
        let (clients, seconds) = (format!("-c{clients}"), format!("-T{seconds}"));
        let report = self.run("pgbench", &["-n", "-Mprepared", "-fscript", &clients, &seconds]).unwrap();
        report.split_once("tps = ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok()).expect(&report)
    }

    fn serve(&mut self, port: &str, preload: Option<&Path>) {
        let mut command = self.command("postgres");
        command.args(["-D", port, "-p", port, "-c", "listen_addresses=", "-k"]).arg(self.dir.path());
        command.envs(preload.map(|library| ("LD_PRELOAD", library))).stderr(Stdio::null());
        self.servers.push(command.spawn().unwrap());
    }

    fn sql(&self, sql: &str) -> Result<String, String> {
        self.run("psql", &["-XAtc", sql])
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let output = self.command(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("PGHOST", self.dir.path()).envs([("PGPORT", "5432"), ("PGUSER", "postgres")]);
        command.current_dir(&self.dir);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        for server in &mut self.servers {
            kill_process(Pid::from_child(server), Signal::QUIT).ok();
            server.wait().ok();
        }
    }
}
