//! The key pairs that this member has replaced. A member or a remote that has missed the renewals asks for the
//! certificate that it knows, and learns the current ones over that connection. No member accepts a former certificate
//! once it has caught up.
//!
//! A member keeps its last eight pairs, and more while another member is down. A stopped member must therefore join
//! again only if both the cluster certificate and all other members were replaced meanwhile.

use std::path::Path;
use std::sync::Arc;

use microcluster_client::Secret;
use parking_lot::RwLock;

use super::key_pair::KeyPair;
use crate::state_dir::{FileError, MODE_SECRET, failed, read_file, write_file};

/// How many pairs are kept while all members are up to date.
const KEPT_MAX: usize = 8;

/// The pairs, newest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct FormerPairs(Arc<RwLock<Vec<KeyPair>>>);

impl FormerPairs {
    /// Reads the file, if it exists. Blocks.
    pub fn load(&self, path: &Path) -> Result<(), FileError> {
        let Some(text) = read_file(path)? else { return Ok(()) };
        let stored: Vec<(String, Secret)> = serde_json::from_str(&text).map_err(|e| failed("read", path)(e.into()))?;
        let pairs: Result<_, _> = stored.iter().map(|(certificate, key)| KeyPair::parse(certificate, key)).collect();
        *self.0.write() = pairs.map_err(|e| failed("read", path)(std::io::Error::other(e)))?;
        Ok(())
    }

    /// Adds a pair, and writes the file. Without `may_forget`, the oldest pairs stay too. Blocks.
    pub fn add(&self, path: &Path, pair: KeyPair, may_forget: bool) -> Result<(), FileError> {
        let mut pairs = self.0.read().clone();
        pairs.retain(|former| former.fingerprint() != pair.fingerprint());
        pairs.insert(0, pair);
        if may_forget {
            pairs.truncate(KEPT_MAX);
        }
        let stored: Vec<_> = pairs.iter().map(|pair| (&pair.certificate.pem, pair.key_pem())).collect();
        write_file(path, &serde_json::to_vec(&stored).map_err(|e| failed("write", path)(e.into()))?, MODE_SECRET)?;
        *self.0.write() = pairs;
        Ok(())
    }

    pub(super) fn for_server_name(&self, name: &str) -> Option<KeyPair> {
        self.0.read().iter().find(|pair| pair.fingerprint().former_server_name() == name).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::tls::Generate;

    #[test]
    fn the_oldest_pair_stays_while_a_member_may_need_it() {
        let (dir, pairs) = (tempfile::tempdir().unwrap(), FormerPairs::default());
        let new = || KeyPair::generate(&Generate { name: "c1", addresses: &[] }).unwrap();
        let (path, oldest) = (dir.path().join("pairs"), new());
        let name = oldest.fingerprint().former_server_name();
        for pair in [oldest].into_iter().chain(std::iter::repeat_with(new).take(KEPT_MAX)) {
            pairs.add(&path, pair, false).unwrap();
        }
        let restarted = FormerPairs::default();
        restarted.load(&path).unwrap();
        assert!(restarted.for_server_name(&name).is_some());
        restarted.add(&path, new(), true).unwrap();
        assert!(restarted.for_server_name(&name).is_none());
    }
}
