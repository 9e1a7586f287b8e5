//! The key of a machine that registers. It survives restarts, joins and removals, so that the cluster
//! recognises the machine. A member's key, in contrast, is regenerated for each name.

use microcluster_client::Secret;
use serde::{Deserialize, Serialize};

use super::JoinError;
use crate::certificates::tls::{Generate, KeyPair};
use crate::state_dir::{MODE_SECRET, StateDir, read_file, write_file};
use crate::state_files;

/// The certificate and the key are in one file, so that a crash cannot separate them.
const FILE: &str = state_files::MACHINE_KEY;
/// The name in the certificate. It is never verified.
const NAME: &str = "machine";

#[derive(Serialize, Deserialize)]
struct Stored {
    certificate: String,
    key: Secret,
}

/// Loads the key of this machine, or generates it at the first start.
pub(super) fn load_or_make(dir: &StateDir) -> Result<KeyPair, JoinError> {
    let path = dir.path().join(FILE);
    let wrong = |reason: String| JoinError::Content { path: path.display().to_string(), reason };
    if let Some(text) = read_file(&path)? {
        // Omit the JSON parser's message, which may quote the key.
        let stored = serde_json::from_str::<Stored>(&text).map_err(|_| wrong("it is corrupt; delete it".into()))?;
        return KeyPair::parse(&stored.certificate, &stored.key).map_err(|e| wrong(format!("{e}; delete it")));
    }
    let pair = KeyPair::generate(&Generate { name: NAME, addresses: &[] })?;
    let stored = Stored { certificate: pair.certificate.pem.clone(), key: pair.key_pem().clone() };
    // Serializing strings to JSON cannot fail.
    write_file(&path, &serde_json::to_vec(&stored).unwrap_or_default(), MODE_SECRET)?;
    Ok(pair)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_keeps_its_key() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let made = load_or_make(&dir).unwrap();
        assert_eq!(load_or_make(&dir).unwrap().fingerprint(), made.fingerprint());
        dir.reset().unwrap();
        assert_eq!(load_or_make(&dir).unwrap().fingerprint(), made.fingerprint(), "after a removal");
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(load_or_make(&dir).unwrap_err().to_string().contains(FILE));
    }
}
