//! Reads key pairs from the state directory, and replaces them atomically so that a crash never mixes
//! two pairs.

use std::fs;
use std::path::{Path, PathBuf};

use microcluster_client::Secret;
use serde::{Deserialize, Serialize};

use super::key_pair::{KeyPair, KeyPairError, SharedPair};
use crate::state_dir::{
    FileError, KeyPairPaths, Links, MODE_PUBLIC, MODE_SECRET, StagedFile, StateDir, failed, read_file, read_pem_file,
    remove_file, sync_directory,
};

/// A key pair cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{} cannot be used", .path.display())]
    KeyPair { path: PathBuf, source: KeyPairError },
    #[error("there is {} but no {}; give both, or neither to generate a pair", .present.display(), .missing.display())]
    Half { present: PathBuf, missing: PathBuf },
}

/// A replacement under way. It is stored as one file before the files of the pair change, so that the next start can
/// finish it after a crash.
#[derive(Serialize, Deserialize)]
struct Replacement {
    certificate: String,
    key: Secret,
    /// Empty without an authority.
    authority: String,
    /// Whether the pair came from the cluster, so that a reset removes it.
    is_shared: bool,
}

/// Reads the key pair of that name. `None` if it has no files.
pub(crate) fn load(dir: &StateDir, name: &str) -> Result<Option<KeyPair>, LoadError> {
    Ok(load_with_origin(dir, name)?.0)
}

/// Like [`load`], and returns whether the pair came from the cluster.
pub(crate) fn load_with_origin(dir: &StateDir, name: &str) -> Result<(Option<KeyPair>, bool), LoadError> {
    let _locked = dir.lock_key_pairs();
    let paths = dir.key_pair(name);
    // Here instead of at the start of the daemon, so that a failure affects only this server.
    if paths.is_additional {
        finish_install(&paths)?;
    }
    Ok((read(paths.clone())?, paths.shared.exists()))
}

fn read(KeyPairPaths { certificate, key, .. }: KeyPairPaths) -> Result<Option<KeyPair>, LoadError> {
    match (read_pem_file(&certificate)?, read_pem_file(&key)?) {
        (None, None) => Ok(None),
        (Some(cert_pem), Some(key_pem)) => {
            KeyPair::parse(&cert_pem, &Secret::new(key_pem)).map(Some).map_err(|source| {
                let path = if matches!(source, KeyPairError::KeyFormat(_)) { key } else { certificate };
                LoadError::KeyPair { path, source }
            })
        }
        (Some(_), None) => Err(LoadError::Half { present: certificate, missing: key }),
        (None, Some(_)) => Err(LoadError::Half { present: key, missing: certificate }),
    }
}

/// Replaces the key pair of that name, and returns whether that changed its files. A reset removes a pair that came
/// `from_cluster`.
pub(crate) fn install(dir: &StateDir, name: &str, new: &SharedPair, from_cluster: bool) -> Result<bool, FileError> {
    let _locked = dir.lock_key_pairs();
    let paths = dir.key_pair(name);
    let replacement = Replacement {
        certificate: new.pair.certificate.pem.clone(),
        key: new.pair.key_pem().clone(),
        authority: new.authority.clone(),
        // A reset removes the pair `cluster` without a mark.
        is_shared: from_cluster && name != "cluster",
    };
    if replacement.is_in_place(&paths) {
        return Ok(false);
    }
    let json = serde_json::to_vec(&replacement).map_err(|e| failed("write", &paths.pending)(e.into()))?;
    let staged = replacement.stage(&paths)?;
    StagedFile::write(&paths.pending, &json, MODE_SECRET, Links::Replace)?.commit()?;
    replacement.carry_out(staged, &paths)?;
    Ok(true)
}

/// Fails if the files of an additional server cannot be changed. Changes nothing.
pub(crate) fn check_changeable(dir: &StateDir, name: &str) -> Result<(), FileError> {
    let _locked = dir.lock_key_pairs();
    let paths = dir.key_pair(name);
    paths.check_replaceable()?;
    StagedFile::write(&paths.key, b"\n", MODE_SECRET, Links::Replace).map(drop)
}

/// Removes the key pair of an additional server.
pub(crate) fn remove(dir: &StateDir, name: &str) -> Result<(), FileError> {
    let _locked = dir.lock_key_pairs();
    let paths = dir.key_pair(name);
    paths.check_replaceable()?;
    log_links(&paths);
    paths.remove()?;
    sync_directory(&dir.certificates())
}

/// Finishes the replacements of the member's and the cluster's pairs that a crash interrupted.
pub(crate) fn finish_installs(dir: &StateDir) -> Result<(), FileError> {
    dir.pending_key_pairs()?.iter().try_for_each(|name| finish_install(&dir.key_pair(name)))
}

fn finish_install(paths: &KeyPairPaths) -> Result<(), FileError> {
    let Some(json) = read_file(&paths.pending)? else { return Ok(()) };
    // Without the parser's message, because it may quote the key.
    let corrupt = |e: serde_json::Error| std::io::Error::other(format!("it is corrupt at column {}", e.column()));
    let replacement: Replacement =
        serde_json::from_str(&json).map_err(corrupt).map_err(failed("use", &paths.pending))?;
    replacement.carry_out(replacement.stage(paths)?, paths)?;
    tracing::info!(file = %paths.certificate.display(), "finished an interrupted certificate replacement");
    Ok(())
}

fn log_links(paths: &KeyPairPaths) {
    for (link, file) in paths.links() {
        tracing::warn!(link, file, "removing a link to a certificate file; that file stays unchanged");
    }
}

impl Replacement {
    fn is_in_place(&self, paths: &KeyPairPaths) -> bool {
        // A file that is missing or cannot be read counts as empty.
        let holds = |path, text: &str| fs::read(path).unwrap_or_default() == text.as_bytes();
        !paths.pending.exists()
            && paths.shared.exists() == self.is_shared
            && holds(&paths.certificate, &self.certificate)
            && holds(&paths.key, self.key.expose())
            && holds(&paths.authority, &self.authority)
    }

    /// Writes all new files under temporary names, so that a full disk cannot leave half a pair.
    fn stage(&self, paths: &KeyPairPaths) -> Result<Vec<StagedFile>, FileError> {
        paths.check_replaceable()?;
        let links = if paths.is_additional { Links::Replace } else { Links::Follow };
        let stage = |path: &Path, text: &str, mode| StagedFile::write(path, text.as_bytes(), mode, links);
        let files = [
            // The mark comes first. After a crash a mark without its pair does no harm, but a pair without its mark
            // would stay after a reset.
            self.is_shared.then(|| stage(&paths.shared, "", MODE_PUBLIC)),
            Some(stage(&paths.key, self.key.expose(), MODE_SECRET)),
            Some(stage(&paths.certificate, &self.certificate, MODE_PUBLIC)),
            (!self.authority.is_empty()).then(|| stage(&paths.authority, &self.authority, MODE_PUBLIC)),
        ];
        files.into_iter().flatten().collect()
    }

    fn carry_out(&self, staged: Vec<StagedFile>, paths: &KeyPairPaths) -> Result<(), FileError> {
        log_links(paths);
        if !self.is_shared {
            remove_file(&paths.shared)?;
        }
        staged.into_iter().try_for_each(StagedFile::commit)?;
        if self.authority.is_empty() {
            remove_file(&paths.authority)?;
        }
        remove_file(&paths.pending)?;
        paths.pending.parent().map_or(Ok(()), sync_directory)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::certificates::tls::Generate;

    fn made(name: &str, authority: &str) -> SharedPair {
        let pair = KeyPair::generate(&Generate { name, addresses: &[] }).unwrap();
        SharedPair { pair, authority: authority.into() }
    }

    #[test]
    fn a_pair_is_replaced_once() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        assert!(load(&dir, "cluster").unwrap().is_none());
        let (one, two) = (made("one", "authority"), made("two", ""));
        assert!(install(&dir, "cluster", &one, true).unwrap());
        assert!(!install(&dir, "cluster", &one, true).unwrap(), "the pair is in place already");
        assert_eq!(load(&dir, "cluster").unwrap().unwrap().fingerprint(), one.pair.fingerprint());
        assert_eq!(read_file(&dir.key_pair("cluster").authority).unwrap().unwrap(), "authority");
        assert!(install(&dir, "cluster", &two, true).unwrap());
        assert_eq!(read_file(&dir.key_pair("cluster").authority).unwrap(), None);
        assert!(install(&dir, "metrics", &one, false).unwrap());
        dir.reset().unwrap();
        assert!(load(&dir, "cluster").unwrap().is_none());
        assert!(load(&dir, "metrics").unwrap().is_some(), "the pair belongs to this machine");
        assert!(install(&dir, "metrics", &one, true).unwrap(), "the pair belongs to the cluster now");
        dir.reset().unwrap();
        assert!(load(&dir, "metrics").unwrap().is_none());
    }

    /// Every state that a crash can leave between the first file and the last.
    #[test]
    fn a_replacement_that_a_crash_interrupted_is_finished() {
        let (old, new) = (made("old", "authority"), made("new", ""));
        let texts = |of: &SharedPair| [of.pair.certificate.pem.clone(), of.pair.key_pem().expose().to_owned()];
        for step in 0..3 {
            let parent = tempfile::tempdir().unwrap();
            let dir = StateDir::open(parent.path()).unwrap();
            install(&dir, "server", &old, false).unwrap();
            let [certificate, key] = texts(&new);
            let json = serde_json::json!({"certificate": certificate, "key": key, "authority": "", "is_shared": false});
            let paths = dir.key_pair("server");
            fs::write(&paths.pending, json.to_string()).unwrap();
            if step > 0 {
                fs::write(&paths.key, key).unwrap();
            }
            if step > 1 {
                fs::write(&paths.certificate, certificate).unwrap();
            }
            finish_installs(&dir).unwrap();
            assert_eq!(load(&dir, "server").unwrap().unwrap().fingerprint(), new.pair.fingerprint(), "step {step}");
            assert!(!paths.pending.exists() && !paths.authority.exists());
        }
    }

    #[test]
    fn half_a_pair_and_a_pair_that_does_not_fit_are_errors() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let (one, two) = (made("one", ""), made("two", ""));
        let paths = dir.key_pair("server");
        fs::write(&paths.key, one.pair.key_pem().expose()).unwrap();
        let rejected = load(&dir, "server").unwrap_err().to_string();
        assert!(rejected.contains("server.key") && rejected.contains("server.crt"), "{rejected}");
        fs::write(&paths.certificate, &two.pair.certificate.pem).unwrap();
        let rejected = load(&dir, "server").unwrap_err();
        assert_matches!(rejected, LoadError::KeyPair { source: KeyPairError::Mismatch(_), .. }, "{rejected}");
    }
}
