//! A log file that is rotated by size, keeping a few old files. Devices and pipes are never rotated.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The daemon's user and its group can read the file.
const MODE: u32 = 0o640;
/// The size at which the file is rotated.
const BYTES_MAX: u64 = 16 << 20;
/// How many older files stay: `audit.log.1` is the newest.
const OLDER_MAX: u32 = 4;

#[derive(Debug)]
pub(super) struct RotatedFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// No limit for what is no regular file.
    bytes_max: u64,
}

impl RotatedFile {
    pub fn open(path: &Path) -> io::Result<RotatedFile> {
        // Absolute, because the working directory may change before the file is opened again.
        let path = std::path::absolute(path)?;
        let file = append(&path)?;
        let metadata = file.metadata()?;
        let bytes_max = if metadata.is_file() { BYTES_MAX } else { u64::MAX };
        // A link stays, and the older files are next to the file that it leads to.
        let path = fs::canonicalize(&path).unwrap_or(path);
        Ok(RotatedFile { bytes: metadata.len(), path, file, bytes_max })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a line as a whole into one file.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.bytes > 0 && self.bytes.saturating_add(line.len() as u64) > self.bytes_max {
            self.start_again()?;
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(())
    }

    fn start_again(&mut self) -> io::Result<()> {
        let older = |number: u32| PathBuf::from(format!("{}.{number}", self.path.display()));
        for number in (1..OLDER_MAX).rev() {
            match fs::rename(older(number), older(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, older(1))?;
        self.file = append(&self.path)?;
        self.bytes = 0;
        Ok(())
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_lines_go_and_the_newest_stay() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut file = RotatedFile { bytes_max: 10, ..RotatedFile::open(&path).unwrap() };
        for number in 0..20 {
            file.write(format!("line{number}\n").as_bytes()).unwrap();
        }
        let content = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            (content("log"), content("log.1"), content("log.4")),
            ("line19\n".into(), "line18\n".into(), "line15\n".into())
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    }

    #[test]
    fn devices_and_links_stay() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(RotatedFile::open(Path::new("/dev/null")).unwrap().bytes_max, u64::MAX);
        let (link, disk) = (dir.path().join("log"), dir.path().join("disk"));
        fs::create_dir(&disk).unwrap();
        std::os::unix::fs::symlink("disk/log", &link).unwrap();
        let mut file = RotatedFile { bytes_max: 10, ..RotatedFile::open(&link).unwrap() };
        for line in ["line one\n", "line two\n"] {
            file.write(line.as_bytes()).unwrap();
        }
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_to_string(&link).unwrap(), "line two\n");
        assert_eq!(fs::read_to_string(disk.join("log.1")).unwrap(), "line one\n");
    }
}
