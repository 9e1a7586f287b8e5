//! Gives `microclusterd_options` the application's settings, so that the operator's flags can override them.

use super::Builder;
use crate::config::{BackupSchedule, Settings};
#[cfg(feature = "s3")]
use crate::modules::backup::BackupBucket;

#[doc(hidden)]
impl Builder {
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.application.settings
    }

    #[cfg(feature = "s3")]
    #[must_use]
    pub fn current_bucket(&self) -> Option<(BackupBucket, BackupSchedule)> {
        self.application.bucket.clone()
    }
}
