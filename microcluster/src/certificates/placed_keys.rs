//! Keeps a copy of a key that an operator has placed in the state directory, before a cluster-wide key overwrites it.

use std::fs;

use super::{CertificateRow, Certificates, InstallError};
use crate::certificates::tls::load;
use crate::tasks::blocking;

impl Certificates {
    /// Keeps a copy of the present files, unless a daemon has generated them or they hold a key from these rows.
    pub(super) async fn keep_placed_key(
        &self,
        row: &CertificateRow,
        installed: &[CertificateRow],
    ) -> Result<(), InstallError> {
        let (dir, name) = (self.local.dir.clone(), row.name.clone());
        let known: Vec<_> = installed.iter().chain([row]).map(|row| row.key.clone()).collect();
        let keep = move || {
            let paths = dir.key_pair(&name);
            let key = fs::read(&paths.key).unwrap_or_default();
            let is_expendable = key.is_empty()
                || known.iter().any(|known| known.expose().as_bytes() == key)
                // Only the link is replaced.
                || paths.is_additional && paths.key.is_symlink()
                || matches!(load(&dir, &name), Ok(Some(pair)) if pair.certificate.is_generated);
            if is_expendable { Ok(()) } else { dir.copy_aside_key_pair(&name) }
        };
        Ok(blocking("placed key", keep).await??)
    }
}
