//! Jobs: commands that run once on a node, with the files that they need.

use kube::{Api, CustomResource, Resource as _, ResourceExt as _};
use microcluster::client::Timestamp;
use microcluster_apiserver::{Change, Kube as _, Refused};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind};

/// The label of a job with the node that runs it. The scheduler sets it.
pub(crate) const NODE_LABEL: &str = "minik8s.example.org/node";

/// What a job runs.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Job", namespaced, status = "JobStatus")]
#[serde(default, rename_all = "camelCase")]
pub struct JobSpec {
    /// The cluster partition to run in.
    pub partition: String,
    /// The number of tasks.
    pub n_tasks: i64,
    /// The number of tasks per node.
    pub n_tasks_per_node: i64,
    /// The client's directory with its files. If set, the job waits for its `JobFile`.
    pub submit_directory: String,
    /// The commands that run first.
    pub compile_commands: Vec<String>,
    /// The commands that run after the compile commands.
    pub run_commands: Vec<String>,
    /// The file for its output.
    pub output_file: String,
    /// The file for its errors.
    pub error_file: String,
    /// The account to use on a remote system.
    pub username: String,
    /// The password of this account.
    pub password: String,
    /// The number of GPUs required.
    pub gpu_nums: i64,
}

/// The status of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct JobStatus {
    /// The ID that its node assigned.
    #[serde(rename = "jobID")]
    pub job_id: String,
    /// The partition that runs it.
    pub partition: String,
    /// The account that it runs under.
    pub account: String,
    /// The number of CPUs allocated.
    #[serde(rename = "allocCPUS")]
    pub alloc_cpus: String,
    /// Empty, `PENDING` while it waits for its files, `RUNNING`, `COMPLETED` or `FAILED`.
    pub state: String,
    /// The exit code and the terminating signal, such as `0:0`.
    pub exit_code: String,
    /// The lines of its standard output.
    pub output: Vec<String>,
    /// The lines of its standard error.
    pub error: Vec<String>,
    /// When its node last reported.
    pub update_time: Timestamp,
}

impl Kind for Job {
    type Status = JobStatus;
    const COLUMNS: &[Column] = &[("State", "string", ".status.state"), ("Exit", "string", ".status.exitCode")];
    const TIME: Option<&str> = Some("updateTime");
    const SECRETS: &[&str] = &["/spec/password"];
}

impl JobStatus {
    /// Whether the job has ended.
    pub(crate) fn is_over(&self) -> bool {
        ["COMPLETED", "FAILED"].contains(&self.state.as_str())
    }
}

/// A file belongs to the job of its name, and goes with it.
pub(super) async fn admit_file(mut change: Change<JobFile>) -> Result<Change<JobFile>, Refused> {
    let Some(file) = change.new.as_mut().filter(|file| file.owner_references().is_empty()) else { return Ok(change) };
    let jobs = Api::<Job>::namespaced(change.state.kube(), &file.namespace().unwrap_or_default());
    let job = jobs.get_opt(&file.name_any()).await;
    let job = job.map_err(|error| microcluster::Error::unavailable(error.to_string()))?;
    file.owner_references_mut().extend(job.and_then(|job| job.controller_owner_ref(&())));
    Ok(change)
}

/// The files of the job with the same name: base64 in requests, and the names of the files in the stored object.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "JobFile", namespaced, no_spec)]
#[serde(default, rename_all = "camelCase")]
pub struct JobFileSpec {
    /// A zip archive with what the commands need.
    pub user_upload_file: String,
    /// The job's standard output.
    pub output_file: String,
    /// The job's standard error.
    pub error_file: String,
}

impl Kind for JobFile {
    type Status = ();
    const FILES: &[&str] = &["/userUploadFile", "/outputFile", "/errorFile"];
}
