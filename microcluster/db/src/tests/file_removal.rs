//! Large files are freed in steps, but nobody may ever see one that is partly freed.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::power_loss::Machine;
use crate::harness::until;
use crate::log::{Injection, StorageFault};
use crate::support::bulk_io::Remains;
use crate::support::files::{self, File};

const BYTES: u64 = 3 << 20;

/// A directory on a file system whose files are freed in steps. The usual one may be on overlayfs.
fn local_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

fn large_file(dir: &Path) -> PathBuf {
    let path = dir.join("large");
    let mut file = File::create(&path).unwrap();
    file.write_all(&vec![7; BYTES as usize]).and_then(|()| file.sync_all()).and_then(|()| files::sync(dir)).unwrap();
    path
}

/// Returns a function that reads the size of the file, even after its removal. Its descriptor cannot read, so the
/// removal does not count it as a reader.
fn size_of_file(path: &Path) -> impl Fn() -> u64 + use<> {
    let file = fs::File::options().read(true).custom_flags(libc::O_PATH).open(path).unwrap();
    move || file.metadata().unwrap().len()
}

#[tokio::test]
async fn a_file_shrinks_only_after_its_last_reader() {
    let dir = local_dir();
    let path = large_file(dir.path());
    let (size, reader) = (size_of_file(&path), fs::File::open(&path).unwrap());
    let remains = parking_lot::Mutex::new(Remains::of(&path).unwrap());
    fs::remove_file(&path).unwrap();
    assert!(remains.lock().step().is_some());
    assert_eq!(size(), BYTES);
    drop(reader);
    // The child process of another test may have the descriptor for a moment.
    until("the file shrinks", || async { remains.lock().step().is_some() && size() < BYTES }).await;
    assert!(size() > 0, "it was freed at once");
}

#[test]
fn another_link_keeps_the_content() {
    let dir = local_dir();
    let (path, link) = (large_file(dir.path()), dir.path().join("link"));
    let mut remains = Remains::of(&path).unwrap();
    fs::hard_link(&path, &link).and_then(|()| fs::remove_file(&path)).unwrap();
    assert_eq!(remains.step(), None);
    assert_eq!(link.metadata().unwrap().len(), BYTES);
    std::os::unix::fs::symlink(&link, &path).unwrap();
    assert!(Remains::of(&path).is_none());
    fs::hard_link(&link, dir.path().join("third")).unwrap();
    assert!(Remains::of(&link).is_none(), "closing the file would drop its locks");
}

#[test]
fn a_power_loss_brings_back_the_whole_file_or_none() {
    let mut returned = 0;
    for seed in 0..32 {
        let machine = Machine::new();
        let path = large_file(machine.folder());
        // Fails each operation in turn: the opening, the removal, the directory's sync, and the steps.
        machine.log.set_injection(Some(Injection::new(StorageFault::Io, seed % 8, false)));
        let (mut remains, removed) = (Remains::of(&path), files::remove_file(&path));
        while remains.as_mut().and_then(Remains::step).is_some() {}
        drop(remains);
        machine.lose_power(&mut StdRng::seed_from_u64(seed));
        if let Ok(file) = path.metadata() {
            assert_eq!(file.len(), BYTES, "seed {seed}");
            returned += u32::from(removed.is_ok());
        }
    }
    assert!(returned > 0, "no removal was undone");
}
