//! Separates the full backups in a listing from the fragments of interrupted uploads.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::modules::backup::bucket::{BackupBucket, Completeness, Full};
use crate::modules::backup::s3::{Object, S3Error};

/// How many backups are examined concurrently.
const READS_MAX: usize = 8;

/// The completeness of the full backups, by name and size. A leader reads each of them once.
#[derive(Default)]
pub(super) struct Examined(BTreeMap<Object, Completeness>);

impl Examined {
    /// Examines the backups that are new or still unknown, and forgets those that are gone.
    pub async fn update(&mut self, bucket: &BackupBucket, listed: &[Full]) -> Result<(), S3Error> {
        let known = &self.0;
        let examine = |object: Object| async move {
            let completeness = match known.get(&object) {
                None | Some(Completeness::Unknown) => bucket.completeness(&object).await?,
                Some(completeness) => *completeness,
            };
            if completeness == Completeness::Fragment && !known.contains_key(&object) {
                tracing::warn!(object = bucket.s3.address.url(&object.name), "ignoring an incomplete backup");
            }
            Ok::<_, S3Error>((object, completeness))
        };
        let objects: Vec<Object> = listed.iter().map(|full| full.object.clone()).collect();
        let examined: BTreeMap<_, _> = stream::iter(objects).map(examine).buffered(READS_MAX).try_collect().await?;
        self.0 = examined;
        Ok(())
    }

    /// Records an upload that the server has acknowledged.
    pub fn add_upload(&mut self, object: Object) {
        self.0.insert(object, Completeness::Complete);
    }

    pub fn is_complete(&self, full: &Full) -> bool {
        self.0.get(&full.object) == Some(&Completeness::Complete)
    }

    pub fn is_fragment(&self, full: &Full) -> bool {
        self.0.get(&full.object) == Some(&Completeness::Fragment)
    }
}
