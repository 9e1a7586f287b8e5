//! What a removal with `delete-data` deletes on the member, and how the caller learns of the copies that stay.

use microcluster_client::Name;
use serde::{Deserialize, Serialize};

use crate::db::Consistency;
use crate::membership::local::LocalMember;
use crate::membership::tables::settings;
use crate::tasks::{TaskLost, blocking};

/// The response of a member to the notice of its removal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DeletionReport {
    /// The paths of the copies that stay. `None` unless the member has confirmed that it deletes the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kept: Option<Vec<String>>,
}

impl DeletionReport {
    /// The report of this member, and the cluster ID of the backups that it would delete.
    pub async fn prepare(local: &LocalMember) -> Result<(DeletionReport, Option<String>), TaskLost> {
        // Without the ID, all backups stay, and the report names them.
        let stored = local.system_db.read(Consistency::Local, settings::all).await.ok().flatten();
        let (cluster, dir) = (stored.and_then(|mut stored| stored.remove(settings::BACKUP_ID)), local.dir.clone());
        blocking("copies of the data", move || {
            let kept = dir.copies_after_deletion(cluster.as_deref());
            (DeletionReport { kept: Some(kept.iter().map(|path| path.display().to_string()).collect()) }, cluster)
        })
        .await
    }

    /// What the operator has left to do on the machine of the member, if anything.
    pub fn warning(&self, name: &Name) -> Option<String> {
        match self.kept.as_deref() {
            Some([]) => None,
            Some(kept) => Some(format!(
                "{name} keeps files that may have a cluster's rows and keys; delete them before you give the machine \
                 away: {}",
                kept.join(", ")
            )),
            None => Some(format!(
                "{name} has not confirmed that it deletes all its data; before you give the machine away, look for a \
                 database and for backups in its state directory"
            )),
        }
    }
}
