//! What `microclusterd_options` needs to change one part of a setting, and to keep the application's other parts.

use std::path::PathBuf;

use super::Builder;
use crate::config::{BackupSchedule, Unattended};
use crate::db::WriteTimeouts;
#[cfg(feature = "s3")]
use crate::modules::backup::BackupBucket;

#[doc(hidden)]
impl Builder {
    pub fn current_write_timeouts(&self) -> WriteTimeouts {
        self.application.settings.write_timeouts
    }

    #[must_use]
    pub fn current_backups(&self) -> Option<BackupSchedule> {
        self.application.settings.backups.clone()
    }

    #[cfg(feature = "s3")]
    #[must_use]
    pub fn current_bucket(&self) -> Option<(BackupBucket, BackupSchedule)> {
        self.application.bucket.clone()
    }

    #[must_use]
    pub fn current_registration(&self) -> Option<(PathBuf, u16)> {
        self.application.settings.unattended.register.clone()
    }

    /// Undoes [`Builder::auto_init`] and [`Builder::bootstrap`], which would preempt the operator's way to initialise.
    pub fn without_own_init(mut self) -> Self {
        self.application.settings.unattended =
            Unattended { register: self.current_registration(), ..Unattended::default() };
        self
    }

    /// Adds a CORS origin to the server with this name, which may be a module's.
    pub fn server_origin(mut self, server: impl Into<String>, origin: impl Into<String>) -> Self {
        self.application.server_origins.push((server.into(), origin.into()));
        self
    }
}
