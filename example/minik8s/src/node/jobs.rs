//! Runs a node's jobs: unpacks their files, runs their commands, and reports the output.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Cursor, Read as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use microcluster::axum::http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::{AbortHandle, JoinSet};
use zip::ZipArchive;

use super::api::{Api, ApiError, Form};
use super::{JOBS, Settings, encoded, path_of};
use crate::kinds::{JobSpec, JobStatus, Metadata};
use crate::process::Process;

/// How many lines of an output the status has; the file has more.
const LINES_MAX: usize = 100;
/// How much of an output the file has, in bytes.
const OUTPUT_MAX: u64 = 4 << 20;
/// The largest sum of all files of a job, unpacked.
const UNPACKED_MAX: u64 = 1 << 30;
/// The pause before a request is sent again.
const PAUSE: Duration = Duration::from_secs(1);

/// The jobs that run here.
pub(super) struct Jobs {
    settings: Settings,
    api: Arc<Api>,
    tasks: JoinSet<()>,
    /// By the ids of the jobs, also of those that have just ended.
    known: BTreeMap<String, AbortHandle>,
}

/// A job on its way through this node.
struct Job {
    metadata: Metadata,
    spec: JobSpec,
    dir: PathBuf,
    program: PathBuf,
    api: Arc<Api>,
}

/// The part of a JobFile that a node reads.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Upload {
    user_upload_file: String,
}

impl Jobs {
    pub fn new(settings: &Settings, api: Arc<Api>) -> Jobs {
        Jobs { settings: settings.clone(), api, tasks: JoinSet::new(), known: BTreeMap::new() }
    }

    /// Starts the jobs assigned to this node, and stops those that no longer are.
    pub async fn follow(&mut self) -> Result<(), ApiError> {
        while self.tasks.try_join_next().is_some() {}
        let path = format!("/api/v1/nodes/{}/jobs", encoded(&self.settings.name));
        let mut wanted: Vec<Form<JobSpec, JobStatus>> = self.api.read(&path).await?;
        wanted.retain(|job| !job.status.is_over());
        self.known.retain(|id, task| {
            let is_wanted = wanted.iter().any(|job| job.metadata.uuid == *id);
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });
        for Form { metadata, spec, .. } in wanted {
            if !self.known.contains_key(&metadata.uuid) {
                let (id, api) = (metadata.uuid.clone(), self.api.clone());
                let (dir, program) = (self.settings.dir.join(JOBS).join(&id), self.settings.program.clone());
                let task = self.tasks.spawn(Job { metadata, spec, dir, program, api }.run());
                self.known.insert(id, task);
            }
        }
        Ok(())
    }
}

impl Job {
    /// Runs the job, and tells the API server until it knows.
    async fn run(self) {
        let (job, file) =
            (path_of("/apis/v1", "jobs", &self.metadata), path_of("/apis/v1", "jobfiles", &self.metadata));
        let upload = self.wait_for_upload(&job, &file).await;
        let running = json!({
            "state": "RUNNING", "jobID": self.metadata.uuid, "allocCPUS": "1",
            "partition": self.spec.partition, "account": self.spec.username,
        });
        self.tell(&format!("{job}/status"), running).await;
        let (state, code, output, errors) = match self.commands(upload).await {
            Ok((code, output, errors)) if code == "0:0" => ("COMPLETED", code, output, errors),
            Ok((code, output, errors)) => ("FAILED", code, output, errors),
            Err(error) => ("FAILED", "127:0".into(), Vec::new(), format!("{error}\n").into_bytes()),
        };
        let files =
            json!({"outputFile": BASE64_STANDARD.encode(&output), "errorFile": BASE64_STANDARD.encode(&errors)});
        self.tell(&file, files).await;
        let ended = json!({"state": state, "exitCode": code, "output": lines(&output), "error": lines(&errors)});
        self.tell(&format!("{job}/status"), ended).await;
        // The results are with the cluster now.
        let _ = fs::remove_dir_all(&self.dir);
    }

    /// A job that names a directory has files, which its client may upload after the job.
    async fn wait_for_upload(&self, job: &str, file: &str) -> io::Result<Upload> {
        let mut is_reported = false;
        loop {
            match self.api.read(file).await {
                Err(ApiError::Refused { code: 404, .. }) if self.spec.submit_directory.is_empty() => {
                    return Ok(Upload::default());
                }
                Err(ApiError::Refused { code: 404, .. } | ApiError::Silent { .. }) => {}
                upload => return upload.map_err(io::Error::other),
            }
            if !std::mem::replace(&mut is_reported, true) {
                self.tell(&format!("{job}/status"), json!({"state": "PENDING"})).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Runs the commands one after another, up to the first that fails. The result is the exit code with the signal,
    /// the output, and the errors.
    async fn commands(&self, upload: io::Result<Upload>) -> io::Result<(String, Vec<u8>, Vec<u8>)> {
        let (upload, dir) = (upload?, self.dir.clone());
        tokio::task::spawn_blocking(move || unpack(&upload.user_upload_file, &dir)).await??;
        // The original client packs the directory itself, not only its contents.
        let submitted = Path::new(&self.spec.submit_directory).file_name().map(|name| self.dir.join(name));
        let dir = submitted.filter(|dir| dir.is_dir()).unwrap_or_else(|| self.dir.clone());
        let path = |given: &str, other: &str| {
            let name = Path::new(given).file_name().unwrap_or(other.as_ref());
            dir.join(name)
        };
        let (output, errors) = (path(&self.spec.output_file, "out"), path(&self.spec.error_file, "err"));
        let commands = [self.spec.compile_commands.as_slice(), &self.spec.run_commands].concat().join("\n");
        let mut process = Process::command(&self.program, "sh");
        process.args(["-ec", &commands]).current_dir(&dir);
        process.stdout(File::create(&output)?).stderr(File::create(&errors)?);
        let ended = Process::start(&mut process)?.wait().await?;
        let code = format!("{}:{}", ended.code().unwrap_or_default(), ended.signal().unwrap_or_default());
        Ok((code, beginning(&output)?, beginning(&errors)?))
    }

    /// Sends a change until a member takes it, or says that the object is not there.
    async fn tell(&self, path: &str, change: Value) {
        while let Err(ApiError::Silent { .. }) = self.api.send(Method::PUT, path, change.clone()).await {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Unpacks a zip archive in base64. Without one, the directory is empty.
fn unpack(file: &str, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    if file.is_empty() {
        return Ok(());
    }
    let content = BASE64_STANDARD.decode(file).map_err(io::Error::other)?;
    let mut archive = ZipArchive::new(Cursor::new(content))?;
    // A streamed archive does not declare its sizes in advance.
    let mut size = 0;
    for index in 0..archive.len() {
        size += io::copy(&mut archive.by_index(index)?.take(UNPACKED_MAX - size + 1), &mut io::sink())?;
        if size > UNPACKED_MAX {
            return Err(io::Error::other(format!("the job's files exceed {UNPACKED_MAX} bytes")));
        }
    }
    Ok(archive.extract(dir)?)
}

fn beginning(file: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(file)?.take(OUTPUT_MAX).read_to_end(&mut content)?;
    Ok(content)
}

fn lines(text: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(text).lines().take(LINES_MAX).map(Into::into).collect()
}
