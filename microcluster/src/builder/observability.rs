//! Builder methods for observability and request limits.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::Builder;
use crate::components::{CpuProfiler, LogLevels};
use crate::error::Result;
use crate::state::State;
use crate::support::metrics::Metrics;

/// # Monitoring and request handling
impl Builder {
    /// Adds a readiness check to `/readyz`, which load balancers poll. The daemon is not ready while any check fails.
    ///
    /// ```
    /// use microcluster::{Daemon, Error};
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").check("disk", async |state| {
    ///     match std::fs::exists(state.state_dir().join("images")) {
    ///         Ok(true) => Ok(()),
    ///         _ => Err(Error::unavailable("the images are not mounted")),
    ///     }
    /// });
    /// ```
    ///
    /// A check times out after two seconds. It runs at most once per second: when `/readyz` is requested, and while
    /// network clients are connected. Members, users and control socket clients see its error message; other clients
    /// see only its name. `microctl cluster upgrade --wait` waits for it; see [`State::needs_schema`].
    #[doc(alias("health_check", "readiness"))]
    pub fn check<F, R>(self, name: &str, check: F) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.check(name, check))
    }

    /// Keeps the connections, endless streams and WebSockets of clients open while `/readyz` fails. By default the
    /// daemon closes them, so that a load balancer can choose a healthy member. Use this if clients need this very
    /// member, for example to stream local reads during a partition. Ordinary requests are served in either case.
    ///
    /// Without this option, a member sends an HTTP/2 GOAWAY frame and closes idle connections once `/readyz` has failed
    /// for 2 s, and every 3 s after that. It closes watches, endless streams and WebSockets only if the check `quorum`
    /// or `member` fails, because they would go stale. Other members and the control socket are exempt.
    #[doc(alias = "goaway")]
    pub fn keep_clients_while_unready(mut self) -> Self {
        self.application.settings.keeps_clients_while_unready = true;
        self
    }

    /// Adds a collector that runs on each scrape of `/core/1.0/metrics`, for values such as a table's row count.
    ///
    /// ```
    /// use microcluster::db::Consistency;
    /// use microcluster::{Daemon, Metrics, Result, State};
    ///
    /// async fn measure(state: State, metrics: Metrics) -> Result<()> {
    ///     let sql = "SELECT status, count(*) FROM hosts GROUP BY status";
    ///     let database = state.database()?;
    ///     let row = |row: &microcluster::db::rusqlite::Row| Ok((row.get(0)?, row.get(1)?));
    ///     for (status, count) in database.query::<(String, f64), _>(Consistency::Local, sql, (), row).await? {
    ///         metrics.gauge("inventory_hosts", "Hosts by their status").with("status", status).set(count);
    ///     }
    ///     Ok(())
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").measure(measure);
    /// ```
    ///
    /// Each scrape starts with empty metrics. For counters that persist between scrapes, see [`State::metrics`]. All
    /// collectors together have a timeout of five seconds.
    #[doc(alias = "collector")]
    pub fn measure<F, R>(self, measure: F) -> Self
    where
        F: Fn(State, Metrics) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.measure(measure))
    }

    /// Sets an address (`ip:port`) that serves only `/livez` and `/readyz`, over plain HTTP, for load balancers. It is
    /// open for the daemon's whole lifetime and need not be a loopback address. Startup fails if the address is
    /// invalid.
    pub fn health_listen(mut self, address: impl Into<String>) -> Self {
        let parsed = address.into().parse().map_err(|e| format!("invalid address for health checks: {e}"));
        self.application.settings.health_listen = self.keep_error("health_listen", parsed);
        self
    }

    /// Enables the audit log. For each request that is mutating, downloads secrets or is rejected, the daemon appends
    /// a JSON line to this file with the time, caller, request and outcome. The file is rotated at 16 MiB, and four old
    /// files are kept. Default: no audit log.
    pub fn audit_log(mut self, path: impl Into<PathBuf>) -> Self {
        self.application.settings.audit_log = Some(path.into());
        self
    }

    /// Accepts the PROXY protocol (version 1 or 2) from this IP address or CIDR range, on all TLS listeners. The audit
    /// log and [`ClientAddress`](crate::ClientAddress) then have the address of the proxy's client. The proxy must send
    /// the header on every connection, or its clients can forge one. Call this once for each proxy. Default: none.
    ///
    /// The [health listener](Self::health_listen) accepts the header too.
    pub fn proxy_protocol_from(mut self, proxy: impl Into<String>) -> Self {
        let (settings, proxy) = (&mut self.application.settings, proxy.into());
        if let Ok(network) = proxy.parse::<IpNet>().or_else(|_| proxy.parse::<IpAddr>().map(IpNet::from)) {
            settings.proxies.push(network);
        } else {
            let error = format!("the proxy {proxy:?} is neither an IP address nor a range such as 10.0.0.0/24");
            settings.parse_errors.insert("proxy_protocol_from", error);
        }
        self
    }

    /// Lets operators change the application's log levels at runtime, as in `microctl log debug`. `change` applies the
    /// new levels, if any are given. It returns the levels in effect, or the reason why the new ones are invalid.
    pub fn log_levels(
        mut self,
        change: impl Fn(Option<&str>) -> Result<String, String> + Send + Sync + 'static,
    ) -> Self {
        self.application.optional.log_levels = Some(LogLevels(Arc::new(change)));
        self
    }

    /// Provides the profiler for `microctl debug --cpu-profile`. `sample` runs on a thread where it may block, and
    /// never concurrently. It samples the process for the given time, and returns folded stacks (`a;b;c COUNT` on each
    /// line) or the reason for a failure.
    pub fn cpu_profiler(mut self, sample: impl Fn(Duration) -> Result<String, String> + Send + Sync + 'static) -> Self {
        self.application.optional.cpu_profiler =
            Some(Arc::new(CpuProfiler { sample: Box::new(sample), lock: Arc::default() }));
        self
    }

    /// Declares a setting that must be equal on all members. `microctl status` reports members whose values differ.
    ///
    /// ```
    /// let daemon = microcluster::Daemon::builder("/var/lib/myapp").uniform_setting("--currency", "EUR");
    /// ```
    ///
    /// Members that do not declare the setting are not compared, so a release can add one. Viewers see the value: pass
    /// a digest of a secret, never the secret.
    pub fn uniform_setting(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.application.settings.uniform.insert(name.into(), value.into());
        self
    }

    /// Limits the number of concurrent application and SQL requests. Default: 4,096. The daemon rejects further
    /// requests with 429 and `Retry-After`. One client cannot take all of them. Streams and WebSockets count only until
    /// their response starts.
    #[doc(alias = "concurrency_limit")]
    pub fn requests_max(mut self, count: usize) -> Self {
        self.application.settings.requests_max = count;
        self
    }

    /// Sets how long an application request may take until its response starts, unless its action has its own
    /// [timeout](crate::Action::timeout). On timeout, the handler is cancelled and the client receives a 504. Default:
    /// no limit.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.application.settings.request_timeout = Some(timeout);
        self
    }
}
