//! Writes the `KUBEBUILDER_ASSETS` directory, in which `envtest` looks for its binaries.

use std::env;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use tempfile::NamedTempFile;

/// The second line of each script. Files without it belong to the user.
const MARK: &str = "# Written by `microctl envtest`.";

/// Writes scripts that call this program, and `kubectl` if the machine has one. Returns the folder.
pub(super) fn write(dir: Option<PathBuf>, has_controllers: bool) -> anyhow::Result<PathBuf> {
    let dir = std::path::absolute(dir.map_or_else(|| default_dir(has_controllers), Ok)?)?;
    fs::create_dir_all(&dir)
        .with_context(|| format!("cannot create {}; choose a directory with --dir", dir.display()))?;
    let microctl = quoted(&env::current_exe().context("cannot find the current executable")?)?;
    let controllers = if has_controllers { " --controllers" } else { "" };
    let serve = |name| (name, format!("{microctl} envtest{controllers} --serve {name} --"));
    let mut scripts = vec![serve("kube-apiserver"), serve("etcd")];
    if let Some((name, _)) = scripts.iter().find(|(name, _)| is_foreign(&dir.join(name))) {
        bail!(
            "{} exists and was not written by this command; choose an empty directory with --dir",
            dir.join(name).display()
        );
    }
    let paths = env::var_os("PATH").unwrap_or_default();
    let kubectl = env::split_paths(&paths).map(|path| path.join("kubectl")).find(|path| is_foreign(path));
    if let Some(kubectl) = kubectl.filter(|_| !is_foreign(&dir.join("kubectl"))) {
        scripts.push(("kubectl", quoted(&std::path::absolute(kubectl)?)?));
    }
    for (name, command) in scripts {
        let text = format!("#!/bin/sh\n{MARK}\nexec {command} \"$@\"\n");
        replace(&dir, name, &text).with_context(|| format!("cannot write {}", dir.join(name).display()))?;
    }
    Ok(dir)
}

fn default_dir(has_controllers: bool) -> anyhow::Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let cache = cache.context("HOME is not set: choose a directory with --dir")?;
    Ok(cache.join("microcluster").join(if has_controllers { "envtest-controllers" } else { "envtest" }))
}

/// Whether a file exists that this command has not written.
fn is_foreign(path: &Path) -> bool {
    let is_own = || fs::read_to_string(path).is_ok_and(|text| text.lines().nth(1) == Some(MARK));
    fs::metadata(path).is_ok_and(|file| file.len() > 64 << 10 || !is_own())
}

/// Replaces a script atomically, because other tests may be starting it.
fn replace(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(0o755))?;
    Ok(file.into_temp_path().persist(dir.join(name))?)
}

fn quoted(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().with_context(|| format!("the path {} is not UTF-8", path.display()))?;
    Ok(crate::escape::shell_word(text))
}
