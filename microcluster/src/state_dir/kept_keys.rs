//! Keeps the key pairs that an operator may have placed, under names that the daemon never reads or deletes.

use std::fs;
use std::path::{Path, PathBuf};

use super::{FileError, MODE_SECRET, StateDir, failed, sync_directory, write_file};
use crate::state_files::CLUSTER_PAIR;
use crate::support::logging::escape::shell_word;

impl StateDir {
    /// Renames the cluster key pair of a daemon that belongs to no cluster. An interrupted bootstrap leaves the same
    /// files as an operator does, so they can be neither used nor deleted.
    pub fn set_aside_cluster_pair(&self) -> Result<(), FileError> {
        let _locked = self.lock_key_pairs();
        let files = self.present_files(CLUSTER_PAIR);
        if files.is_empty() {
            return Ok(());
        }
        let suffix = first_suffix(|suffix| files.iter().all(|file| !is_present(&kept(file, suffix))));
        for file in &files {
            fs::rename(file, kept(file, &suffix)).map_err(failed("rename", file))?;
        }
        sync_directory(&self.path)?;
        tracing::warn!(
            "moved aside a cluster key pair from an operator or an interrupted bootstrap; to use it, run `{}` after \
             the bootstrap or join",
            self.install_command(CLUSTER_PAIR, &suffix)
        );
        Ok(())
    }

    /// Copies a key pair that the cluster's pair is about to overwrite. A repeated call makes no second copy.
    pub fn copy_aside_key_pair(&self, name: &str) -> Result<(), FileError> {
        let _locked = self.lock_key_pairs();
        let mut files = Vec::new();
        for file in self.present_files(name).into_iter().filter(|file| file.is_file()) {
            files.push((fs::read(&file).map_err(failed("read", &file))?, file));
        }
        let is_free = |copy: &Path, content: &[u8]| !is_present(copy) || fs::read(copy).is_ok_and(|old| old == content);
        let suffix = first_suffix(|suffix| files.iter().all(|(content, file)| is_free(&kept(file, suffix), content)));
        for (content, file) in &files {
            write_file(&kept(file, &suffix), content, MODE_SECRET)?;
        }
        tracing::warn!(
            "kept a copy of a key pair that differs from the cluster's; delete it, or use it on all members with `{}`",
            self.install_command(name, &suffix)
        );
        Ok(())
    }

    fn present_files(&self, name: &str) -> Vec<PathBuf> {
        let paths = self.key_pair(name);
        [paths.certificate, paths.key, paths.authority].into_iter().filter(|file| is_present(file)).collect()
    }

    fn install_command(&self, name: &str, suffix: &str) -> String {
        let paths = self.key_pair(name);
        let [certificate, key, ca] = [paths.certificate, paths.key, paths.authority].map(|file| kept(&file, suffix));
        let ca = if ca.exists() { format!(" --ca {}", shell_word(ca.display())) } else { String::new() };
        let [certificate, key] = [certificate, key].map(|file| shell_word(file.display()));
        format!("microctl certificates set {name} --cert {certificate} --key {key}{ca}")
    }
}

/// The first of `.kept`, `.kept.1`, `.kept.2` and so on that is free.
fn first_suffix(is_free: impl Fn(&str) -> bool) -> String {
    let (mut suffix, mut number) = (".kept".to_owned(), 0_u64);
    while !is_free(&suffix) {
        number += 1;
        suffix = format!(".kept.{number}");
    }
    suffix
}

/// In the same directory, so that a relative link stays valid.
fn kept(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Also for a link whose target is missing.
fn is_present(file: &Path) -> bool {
    file.symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_quotes_its_paths() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(&parent.path().join("my state")).unwrap();
        let command = dir.install_command(CLUSTER_PAIR, ".kept");
        assert!(command.ends_with(&format!("--key '{}/cluster.key.kept'", dir.path().display())), "{command}");
    }
}
