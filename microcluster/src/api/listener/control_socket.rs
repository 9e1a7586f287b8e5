//! The control socket's file, mode and group.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::UnixListener;

use crate::state_dir::ignore_missing;

/// Only the owner and the group may connect.
const MODE: u32 = 0o660;
/// Longest path of a socket on Linux, without the terminating zero.
const PATH_MAX: usize = 107;

/// The id of a group, which is given by name or id.
pub(crate) fn group_id(group: &str) -> Result<u32, String> {
    if let Ok(id) = group.parse() {
        return Ok(id);
    }
    let groups = fs::read_to_string("/etc/group").map_err(|e| format!("cannot read /etc/group: {e}"))?;
    find_group(&groups, group).ok_or_else(|| format!("there is no group {group:?} in /etc/group"))
}

/// Binds the socket, and replaces a leftover file: the caller holds the lock of the directory, so no other daemon uses
/// it. The socket gets its mode and group under a temporary name, so that clients cannot connect before.
pub(super) fn bind(path: &Path, group: Option<u32>) -> io::Result<UnixListener> {
    let temporary = path.with_extension("new");
    if temporary.as_os_str().len().max(path.as_os_str().len()) > PATH_MAX {
        let long = format!(
            "the path has more than {PATH_MAX} bytes, which is the maximum for a Unix socket; use a shorter state \
             directory path"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, long));
    }
    ignore_missing(fs::remove_file(&temporary))?;
    let listener = UnixListener::bind(&temporary)?;
    if let Some(group) = group {
        std::os::unix::fs::chown(&temporary, None, Some(group))?;
    }
    fs::set_permissions(&temporary, Permissions::from_mode(MODE))?;
    fs::rename(&temporary, path)?;
    if let Some((folder, mode)) = group.and_then(|group| closed_folder(path, group)) {
        tracing::warn!(
            folder = %folder.display(),
            mode = format!("{mode:o}"),
            "the control socket's group cannot traverse this directory; run `chmod o+x` on it to allow access"
        );
    }
    Ok(listener)
}

/// The outermost folder above a file that a group cannot enter, with its mode. Ignores access control lists.
fn closed_folder(file: &Path, group: u32) -> Option<(PathBuf, u32)> {
    let mut folders: Vec<&Path> = file.ancestors().skip(1).collect();
    folders.reverse();
    folders.into_iter().find_map(|folder| {
        let metadata = fs::metadata(folder).ok()?;
        let needed = if metadata.gid() == group { 0o010 } else { 0o001 };
        (metadata.mode() & needed == 0).then(|| (folder.to_owned(), metadata.mode() & 0o777))
    })
}

/// Finds a group in lines of the form `name:password:id:members`.
fn find_group(groups: &str, name: &str) -> Option<u32> {
    groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then(|| fields.nth(1)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_found_by_name_and_id() {
        let groups = "root:x:0:\nadm:x:4:syslog,me\nbroken\nmicro:x:1042:";
        assert_eq!(find_group(groups, "micro"), Some(1042));
        assert_eq!(find_group(groups, "broken"), None);
        assert_eq!(find_group(groups, "mic"), None);
        assert_eq!(group_id("77").unwrap(), 77);
        assert!(group_id("no such group").unwrap_err().contains("no such group"));
    }

    #[tokio::test]
    async fn the_socket_replaces_a_leftover_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("control.socket");
        fs::write(&path, "left over").unwrap();
        let _listener = bind(&path, None).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        tokio::net::UnixStream::connect(&path).await.unwrap();
    }

    #[test]
    fn finds_the_folder_that_a_group_cannot_enter() {
        let dir = tempfile::tempdir().unwrap();
        let (outer, inner) = (dir.path().join("outer"), dir.path().join("outer/inner"));
        fs::create_dir_all(&inner).unwrap();
        let own = fs::metadata(&inner).unwrap().gid();
        let closed = |modes: [u32; 3], group: u32| {
            for (folder, mode) in [dir.path(), &outer, &inner].into_iter().zip(modes) {
                fs::set_permissions(folder, Permissions::from_mode(mode)).unwrap();
            }
            closed_folder(&inner.join("control.socket"), group)
        };
        assert_eq!(closed([0o711, 0o711, 0o711], own + 1), None);
        assert_eq!(closed([0o711, 0o700, 0o700], own + 1), Some((outer.clone(), 0o700)));
        assert_eq!(closed([0o710, 0o710, 0o710], own), None);
        assert_eq!(
            closed([0o711, 0o711, 0o701], own),
            Some((inner.clone(), 0o701)),
            "the folder's own group counts first"
        );
    }

    #[tokio::test]
    async fn a_path_that_is_too_long_is_explained() {
        let path = Path::new("/tmp").join("x".repeat(120)).join("control.socket");
        assert!(bind(&path, None).unwrap_err().to_string().contains("shorter"));
    }
}
