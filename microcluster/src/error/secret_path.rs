//! Paths of secret files in error messages.

use std::path::Path;

/// No key is shorter than this, so a shorter path cannot be one.
const SECRET_BYTES_MIN: usize = 32;

/// The path of a secret file for an error message. Operators sometimes pass the secret itself instead of its path, so a
/// long value is shown only if it, or the directory that it names, exists.
pub(crate) fn printable_path(path: &Path) -> String {
    let has_directory = path.parent().is_some_and(|parent| parent.file_name().is_some() && parent.is_dir());
    if path.as_os_str().len() < SECRET_BYTES_MIN || has_directory || path.exists() {
        path.display().to_string()
    } else {
        "the given path (not shown, because it may be the secret itself instead of the name of its file)".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_place_of_a_path_is_not_printed() {
        let hex = "2f6b1c0e9d8a47f3b5c4e1d0a9f8b7c6";
        for secret in [hex.to_owned(), format!("/{hex}="), format!("{hex}/a+b="), format!("[default]\nkey={hex}")] {
            assert!(!printable_path(Path::new(&secret)).contains(hex), "{secret}");
        }
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("a-long-name-with-a-typo-in-it.key");
        assert_eq!(printable_path(&missing), missing.display().to_string());
        assert_eq!(printable_path(Path::new("backup.key")), "backup.key");
    }
}
