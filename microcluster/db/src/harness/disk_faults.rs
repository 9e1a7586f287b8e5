//! Changes files as a faulty disk does, without reporting an error.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

const BLOCK_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    FlippedBit,
    ZeroedPage,
    LostWrite,
    /// The write is lost at its place, and overwrites another.
    MisplacedWrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Database,
    Wal,
    Checksums,
    Log,
}

/// The files of a database directory at one moment, as a kill would leave them.
pub struct Image(BTreeMap<PathBuf, Vec<u8>>);

impl Target {
    pub const ALL: [Target; 4] = [Target::Database, Target::Wal, Target::Checksums, Target::Log];

    fn includes(self, file: &Path) -> bool {
        let is_state = file.to_string_lossy().contains("state-");
        match self {
            Target::Database => is_state && file.extension() == Some("db".as_ref()),
            Target::Wal => is_state && file.extension() == Some("db-wal".as_ref()),
            Target::Checksums => file.to_string_lossy().contains("snapshot-sums-"),
            Target::Log => file.extension() == Some("log".as_ref()),
        }
    }
}

impl Image {
    pub fn of(dir: &Path) -> Image {
        let files = ["state", "log"].into_iter().flat_map(|part| fs::read_dir(dir.join(part))).flatten();
        let paths = files.map(|file| file.unwrap().path()).filter(|path| path.extension() != Some("db-shm".as_ref()));
        Image(paths.map(|path| (path.strip_prefix(dir).unwrap().to_owned(), fs::read(path).unwrap())).collect())
    }

    pub fn write_to(&self, dir: &Path) {
        for (name, bytes) in &self.0 {
            fs::create_dir_all(dir.join(name.parent().unwrap())).unwrap();
            fs::write(dir.join(name), bytes).unwrap();
        }
    }
}

impl Fault {
    pub const ALL: [Fault; 4] = [Fault::FlippedBit, Fault::ZeroedPage, Fault::LostWrite, Fault::MisplacedWrite];

    /// Changes a block of `target` in the database directory `dir`. A lost write leaves what the block was in
    /// `earlier`. Returns the place, or `None` if the fault could change nothing.
    pub fn inject(self, target: Target, dir: &Path, earlier: &Image, rng: &mut StdRng) -> Option<String> {
        let (name, bytes) = Image::of(dir).0.into_iter().filter(|(name, _)| target.includes(name)).choose(rng)?;
        let is_lost = matches!(self, Fault::LostWrite | Fault::MisplacedWrite);
        let mut old = earlier.0.get(&name).filter(|_| is_lost).cloned().unwrap_or_default();
        old.extend_from_slice(&vec![0; bytes.len().saturating_sub(old.len())]);
        let block = |start: usize| start..bytes.len().min(start + BLOCK_BYTES);
        let starts = || (0..bytes.len()).step_by(BLOCK_BYTES);
        let written: Vec<usize> = starts().filter(|start| bytes[block(*start)] != old[block(*start)]).collect();
        // Headers are small, and matter most.
        let start = *if rng.random_bool(0.1) { written.first() } else { written.choose(rng) }?;
        let file = fs::File::options().write(true).open(dir.join(&name)).unwrap();
        let write = |bytes: &[u8], offset: usize| {
            file.write_all_at(bytes, offset as u64).unwrap();
            format!("{} at {offset}", name.display())
        };
        if self == Fault::FlippedBit {
            let span = block(start).len().min(if rng.random_bool(0.3) { 100 } else { BLOCK_BYTES });
            let offset = start + rng.random_range(0..span);
            return Some(write(&[bytes[offset] ^ (1_u8 << rng.random_range(0..8_u8))], offset));
        }
        let place = write(&old[block(start)], start);
        Some(match starts().filter(|other| *other != start && self == Fault::MisplacedWrite).choose(rng) {
            Some(other) => format!("{place}, and {}", write(&bytes[block(start)], other)),
            None => place,
        })
    }
}
