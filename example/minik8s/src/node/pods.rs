//! Runs a node's pods. Each container is a plain process that runs the command; the image is ignored.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, mem};

use futures_util::future::join_all;
use microcluster::axum::http::Method;
use serde_json::json;
use tokio::task::JoinHandle;

use super::api::{Api, ApiError, Form};
use super::load::Load;
use super::{PODS, Settings, encoded, path_of};
use crate::kinds::{Container, ContainerStatus, PodSpec, PodStatus};
use crate::process::Process;

/// How long a container may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the load of a pod is reported. Other changes are reported immediately.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause before a container begins again.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The pods that run here, by their ids.
pub(super) struct Pods {
    settings: Settings,
    running: BTreeMap<String, Pod>,
    /// The tasks that end pods, by the ids of the pods.
    ending: BTreeMap<String, JoinHandle<()>>,
}

struct Pod {
    form: Form<PodSpec, PodStatus>,
    containers: Vec<Running>,
    /// When the API server last got the status.
    reported: Option<Instant>,
}

/// A container, and how it is.
#[derive(Default)]
struct Running {
    process: Option<Process>,
    status: ContainerStatus,
    /// How often it has begun.
    starts: u32,
    /// When it may begin again.
    next: Option<Instant>,
}

impl Pods {
    pub fn new(settings: &Settings) -> Pods {
        Pods { settings: settings.clone(), running: BTreeMap::new(), ending: BTreeMap::new() }
    }

    pub fn count(&self) -> usize {
        self.running.len()
    }

    /// Starts and stops pods to match the API server, and reports their status.
    pub async fn follow(&mut self, api: &Api, load: &Load) -> Result<(), ApiError> {
        let path = format!("/api/v1/nodes/{}/pods", encoded(&self.settings.name));
        let wanted: Vec<Form<PodSpec, PodStatus>> = api.read(&path).await?;
        self.ending.retain(|_, task| !task.is_finished());
        // A pod with other containers ends too, and restarts.
        let (running, gone) = mem::take(&mut self.running)
            .into_iter()
            .partition(|(id, pod)| wanted.iter().any(|form| form.metadata.uuid == *id && pod.runs(&form.spec)));
        self.running = running;
        self.end(gone);
        for form in wanted {
            let is_over = ["Succeeded", "Failed"].contains(&form.status.phase.as_str());
            // The pod ended before this node began, or its task is ending it.
            let is_known = self.running.contains_key(&form.metadata.uuid);
            if is_over && !is_known || self.ending.contains_key(&form.metadata.uuid) {
                continue;
            }
            let dir = self.settings.dir.join(PODS).join(&form.metadata.uuid);
            let known = form.status.clone();
            let path = format!("{}/status", path_of("/api/v1", "pods", &form.metadata));
            let pod = self.running.entry(form.metadata.uuid.clone()).or_insert_with(|| Pod::new(form));
            pod.keep_running(&self.settings.program, &dir);
            let status = pod.status(&self.settings.ip, load);
            if !pod.has_news(&known, &status) {
                continue;
            }
            match api.send(Method::PUT, &path, json!(status)).await {
                // A user has just deleted it.
                Err(ApiError::Refused { code: 404, .. }) => {}
                sent => drop(sent?),
            }
            pod.reported = Some(Instant::now());
        }
        Ok(())
    }

    /// Stops all pods, and waits for them to exit.
    pub async fn stop(mut self) {
        let all = mem::take(&mut self.running);
        self.end(all);
        join_all(self.ending.into_values()).await;
    }

    fn end(&mut self, pods: BTreeMap<String, Pod>) {
        for (id, pod) in pods {
            let task = tokio::spawn(pod.stop(self.settings.dir.join(PODS).join(&id)));
            self.ending.insert(id, task);
        }
    }
}

impl Pod {
    fn new(form: Form<PodSpec, PodStatus>) -> Pod {
        let containers = form.spec.containers.iter().map(|_| Running::default()).collect();
        Pod { form, containers, reported: None }
    }

    /// Whether these are the containers of the pod.
    fn runs(&self, spec: &PodSpec) -> bool {
        self.form.spec.containers == spec.containers
    }

    /// Whether the status says something that the API server does not know.
    fn has_news(&self, known: &PodStatus, status: &PodStatus) -> bool {
        let state =
            |status: &PodStatus| (status.phase.clone(), status.pod_ip.clone(), status.container_statuses.clone());
        state(known) != state(status) || self.reported.is_none_or(|last| last.elapsed() >= LOAD_INTERVAL)
    }

    /// Begins the containers that should run and do not.
    fn keep_running(&mut self, program: &Path, dir: &Path) {
        let policy = self.form.spec.restart_policy.as_str();
        for (container, running) in self.form.spec.containers.iter().zip(&mut self.containers) {
            running.look();
            let code = running.status.exit_code;
            let again = match policy {
                "Never" => false,
                "OnFailure" => code != 0,
                _ => true,
            };
            let is_due = running.next.is_none_or(|next| next <= Instant::now());
            if running.process.is_none() && is_due && (running.starts == 0 || again) {
                running.begin(container, program, dir);
            }
            running.status.restarting = running.process.is_none() && again;
        }
    }

    fn status(&self, ip: &str, load: &Load) -> PodStatus {
        let roots: Vec<u32> = self.containers.iter().filter_map(|running| running.process.as_ref()?.id()).collect();
        let (cpu_percent, mem_percent) = load.of(&roots);
        let states = || self.containers.iter().map(|running| &running.status);
        let phase = if states().any(|state| !state.error.is_empty()) {
            "Pending"
        } else if self.containers.iter().any(|running| running.process.is_some() || running.status.restarting) {
            "Running"
        } else if states().all(|state| state.exit_code == 0) {
            "Succeeded"
        } else {
            "Failed"
        };
        PodStatus {
            pod_ip: ip.into(),
            phase: phase.into(),
            container_statuses: states().cloned().collect(),
            cpu_percent,
            mem_percent,
            ..PodStatus::default()
        }
    }

    /// Ends the containers, and removes their directory.
    async fn stop(self, dir: PathBuf) {
        let processes = self.containers.into_iter().filter_map(|running| running.process);
        join_all(processes.map(|process| process.stop(STOP_TIMEOUT))).await;
        // A node removes what is left over when it begins.
        let _ = fs::remove_dir_all(dir);
    }
}

impl Running {
    /// Notes whether the process runs or has exited.
    fn look(&mut self) {
        let Some(process) = &mut self.process else { return };
        let Some(ended) = process.ended() else {
            (self.status.status, self.status.running) = ("running".into(), true);
            return;
        };
        self.process = None;
        self.status = ContainerStatus {
            status: "exited".into(),
            exit_code: ended.code().unwrap_or(-1).into(),
            ..ContainerStatus::default()
        };
    }

    /// Starts the process. Each time the pause before the next start is longer.
    fn begin(&mut self, container: &Container, program: &Path, dir: &Path) {
        let pause = Duration::from_secs(1 << self.starts.min(6)).min(PAUSE_MAX);
        (self.starts, self.next) = (self.starts + 1, Some(Instant::now() + pause));
        self.status = match start(container, program, dir) {
            Ok(process) => {
                let pid = process.id().unwrap_or_default().into();
                self.process = Some(process);
                // It counts as running from the next pass on, so a command that fails immediately is never ready.
                ContainerStatus { status: "created".into(), pid, ..ContainerStatus::default() }
            }
            Err(error) => ContainerStatus { status: "created".into(), error: error.to_string(), ..Default::default() },
        };
    }
}

fn start(container: &Container, program: &Path, dir: &Path) -> io::Result<Process> {
    let words: Vec<&String> = container.command.iter().chain(&container.args).collect();
    let [command, arguments @ ..] = words.as_slice() else {
        return Err(io::Error::other("this node runs commands, not images: give the container a command"));
    };
    fs::create_dir_all(dir)?;
    let name = container.name.replace('/', "_");
    let log = File::options().create(true).append(true).open(dir.join(format!("{name}.log")))?;
    let variables = container.env.iter().map(|variable| (&variable.name, &variable.value));
    let mut process = Process::command(program, command);
    process.args(arguments).envs(variables).current_dir(dir).stdout(log.try_clone()?).stderr(log);
    Process::start(&mut process)
}
