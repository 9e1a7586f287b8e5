//! Finds the PEM files of a starting daemon in which only some certificates can be read.

use std::path::{Path, PathBuf};

use microcluster_client::pem;

use crate::state_dir::StateDir;

/// A rejected setting for each incomplete file among `paths` and the key pairs of the member and the cluster. Blocks.
pub(crate) fn rejections(dir: &StateDir, mut paths: Vec<PathBuf>) -> Vec<String> {
    let (member, cluster) = (dir.key_pair("server"), dir.key_pair("cluster"));
    paths.extend([member.certificate, cluster.certificate, cluster.authority]);
    paths.iter().filter_map(|path| rejection(path)).collect()
}

/// `None` also for a file that does not load at all, because its reader reports that.
fn rejection(path: &Path) -> Option<String> {
    // A pipe can be read only once.
    let text = path.is_file().then(|| pem::read_file(path).ok())??;
    pem::stored_certificates(&text).ok()?;
    let error = pem::certificates(&text).err()?;
    Some(format!("{} is incomplete, so only its intact certificates are used: {error}", path.display()))
}
