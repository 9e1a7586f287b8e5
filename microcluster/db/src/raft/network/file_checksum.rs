//! The checksum that detects a corrupt transfer of a file between members.

use ring::digest::{Context, SHA256};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksum {
    Crc32c(u32),
    /// For a restore file below [`Level::RESTORE_CRC`](crate::Level::RESTORE_CRC). 0.1.18 can remove it.
    Sha256([u8; 32]),
}

/// Computes a [`Checksum`]. SHA-256 is slow, so it must not run on the Raft thread.
pub(crate) enum Hasher {
    Crc32c(u32),
    Sha256(Box<Context>),
}

impl Hasher {
    pub fn crc32c() -> Hasher {
        Hasher::Crc32c(0)
    }

    pub fn sha256() -> Hasher {
        Hasher::Sha256(Box::new(Context::new(&SHA256)))
    }

    /// A hasher whose result can be compared with `checksum`.
    pub fn like(checksum: Checksum) -> Hasher {
        match checksum {
            Checksum::Crc32c(_) => Hasher::crc32c(),
            Checksum::Sha256(_) => Hasher::sha256(),
        }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Hasher::Crc32c(sum) => *sum = crc32c::crc32c_append(*sum, bytes),
            Hasher::Sha256(context) => context.update(bytes),
        }
    }

    pub fn finish(self) -> Checksum {
        match self {
            Hasher::Crc32c(sum) => Checksum::Crc32c(sum),
            Hasher::Sha256(context) => {
                let mut digest = [0; 32];
                digest.copy_from_slice(context.finish().as_ref());
                Checksum::Sha256(digest)
            }
        }
    }
}
