//! Gives `microclusterd_options` the application's settings, so that the operator's flags can override them.

use super::Builder;
use crate::config::{BackupSchedule, Settings};
#[cfg(feature = "s3")]
use crate::modules::backup::{BackupBucket, BucketSetting};

#[doc(hidden)]
impl Builder {
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.application.settings
    }

    #[cfg(feature = "s3")]
    #[must_use]
    pub fn current_bucket(&self) -> Option<(BackupBucket, BackupSchedule)> {
        let setting = self.application.root.values.find::<BucketSetting>()?;
        Some((setting.bucket.clone(), setting.schedule.clone()))
    }
}
