//! The daemons of the test, their files, and an issuer.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_tests::untrusted;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_client::{Address, Identity, ServerTrust};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use tempfile::TempDir;

use super::application::{Gate, Settings, application};
use super::credentials::{Listener, SERVER_NAME};
use super::issuer::IssuerServer;

const DAEMONS_MAX: usize = 8;

/// Each daemon has a number, which is its index in the first cluster.
pub struct Site {
    folder: TempDir,
    pair: Identity,
    extra: [Address; DAEMONS_MAX],
    /// For the hooks of each daemon.
    pub hooks: [Gate; DAEMONS_MAX],
    pub late: Gate,
    pub issuer: IssuerServer,
}

impl Site {
    pub async fn new() -> Arc<Site> {
        let site = Site {
            folder: tempfile::tempdir().unwrap(),
            pair: untrusted(SERVER_NAME),
            extra: std::array::from_fn(|_| address_free()),
            hooks: Default::default(),
            late: Gate::default(),
            issuer: IssuerServer::start().await,
        };
        site.issuer.issuer().token_seconds = 3600;
        let url = site.issuer.issuer().url.clone();
        let issuers =
            format!("- {{name: corp, url: '{url}', audience: cluster, name-claim: email, groups: {{admins: staff}}}}");
        fs::write(site.file("issuers.yaml"), issuers).unwrap();
        fs::write(site.file("key"), site.pair.key_pem.expose()).unwrap();
        (0..DAEMONS_MAX).for_each(|number| site.put_certificate(number));
        Arc::new(site)
    }

    pub async fn cluster(self: &Arc<Self>, size: usize) -> Cluster {
        self.cluster_from(0, size).await
    }

    /// A cluster of the daemon with the last number.
    pub async fn other_cluster(self: &Arc<Self>) -> Cluster {
        self.cluster_from(DAEMONS_MAX - 1, 1).await
    }

    /// The additional server, which stays open while its member changes.
    pub fn extra(&self, number: usize) -> Listener {
        Listener { address: self.extra[number], trust: ServerTrust::pinned_pem(&self.pair.cert_pem).unwrap() }
    }

    /// Makes the daemon's next read of its additional server's certificate hang, by replacing the file with a pipe.
    pub fn hold_certificate(&self, number: usize) {
        rustix::fs::mknodat(CWD, self.file("new"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        fs::rename(self.file("new"), self.certificate(number)).unwrap();
    }

    /// Waits for that read and completes it. `replace` decides what the next read finds.
    pub async fn release_certificate(&self, number: usize, replace: fn(&Site, usize)) {
        let open =
            async || rustix::fs::open(self.certificate(number), OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty());
        let pipe = eventually("the daemon reads its certificate", open).await;
        replace(self, number);
        fs::File::from(pipe).write_all(self.pair.cert_pem.as_bytes()).unwrap();
    }

    pub fn put_certificate(&self, number: usize) {
        fs::write(self.file("new"), &self.pair.cert_pem).unwrap();
        fs::rename(self.file("new"), self.certificate(number)).unwrap();
    }

    async fn cluster_from(self: &Arc<Self>, first: usize, size: usize) -> Cluster {
        let site = Arc::clone(self);
        Cluster::start_each(size, move |index, builder| {
            let number = first + index;
            let settings = Settings {
                extra: (site.extra[number], site.certificate(number), site.file("key")),
                issuers: site.file("issuers.yaml"),
                hooks: site.hooks[number].clone(),
                late: site.late.clone(),
            };
            application(builder, settings)
        })
        .await
    }

    fn certificate(&self, number: usize) -> PathBuf {
        self.file(&format!("{number}.crt"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}
