//! SQLite's write-ahead log, as <https://sqlite.org/fileformat2.html#the_write_ahead_log> specifies it: a header, and
//! then frames of a header and a page each.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::table::{Frame, checksum};
use crate::support::files::File;

pub(crate) const WAL_HEADER_BYTES: u64 = 32;
pub(crate) const FRAME_HEADER_BYTES: u64 = 24;
/// Its lowest bit is set if the checksums read big-endian words.
const MAGIC: u32 = 0x377f_0682;

#[derive(Clone, Copy)]
pub(super) struct Header {
    pub page_bytes: u32,
    /// Changes with each reset.
    pub salt: u64,
    chain: Chain,
}

/// SQLite's own checksum, which runs through the header and all frames.
#[derive(Clone, Copy)]
struct Chain {
    is_big_endian: bool,
    sums: (u32, u32),
}

/// What an access covers, with the index of its frame, and the page number and database size in the frame's header.
pub(super) enum Part {
    FrameHeader(usize, (u32, u32)),
    Page(usize),
    Frame(usize, (u32, u32)),
    Other,
}

/// What SQLite's recovery will find.
pub(super) enum Recovered {
    Nothing,
    InvalidHeader,
    /// The committed frames.
    Frames(Header, Vec<Frame>),
}

/// Reads a WAL without SQLite, which could not open it without reading unverified pages.
pub(super) fn recover(path: &Path) -> io::Result<Recovered> {
    use io::ErrorKind::{NotFound, UnexpectedEof};
    match File::open(path).and_then(|file| read_frames(&file)) {
        // Another program's checkpoint may empty the file while it is read.
        Err(error) if matches!(error.kind(), NotFound | UnexpectedEof) && has_no_frames(path)? => {
            Ok(Recovered::Nothing)
        }
        recovered => recovered,
    }
}

/// Whether any frame, valid or not, has this salt.
pub(super) fn has_frame_with(path: &Path, page_bytes: u32, salt: u64) -> io::Result<bool> {
    let (file, frame_bytes, mut bytes) = (File::open(path)?, FRAME_HEADER_BYTES + u64::from(page_bytes), [0; 8]);
    for index in 0..file.metadata()?.len().saturating_sub(WAL_HEADER_BYTES) / frame_bytes {
        file.read_exact_at(&mut bytes, WAL_HEADER_BYTES + index * frame_bytes + 8)?;
        if u64::from_be_bytes(bytes) == salt {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_no_frames(path: &Path) -> io::Result<bool> {
    Ok(!path.try_exists()? || path.metadata()?.len() <= WAL_HEADER_BYTES)
}

fn read_frames(file: &File) -> io::Result<Recovered> {
    let (size, mut start) = (file.metadata()?.len(), [0; WAL_HEADER_BYTES as usize]);
    if size <= WAL_HEADER_BYTES {
        return Ok(Recovered::Nothing);
    }
    file.read_exact_at(&mut start, 0)?;
    let Some(header) = Header::parse(&start) else { return Ok(Recovered::InvalidHeader) };
    let frame_bytes = FRAME_HEADER_BYTES + u64::from(header.page_bytes);
    let (mut chain, mut frames, mut bytes) = (header.chain, Vec::new(), vec![0; frame_bytes as usize]);
    for index in 0..(size - WAL_HEADER_BYTES) / frame_bytes {
        file.read_exact_at(&mut bytes, WAL_HEADER_BYTES + index * frame_bytes)?;
        let ((page, commit_pages), content) = (pair(&bytes, 0), &bytes[FRAME_HEADER_BYTES as usize..]);
        chain.add(&bytes[..8]);
        chain.add(content);
        if page == 0 || bytes[8..16] != start[16..24] || chain.sums != pair(&bytes, 16) {
            break;
        }
        frames.push(Frame { page, commit_pages, sum: checksum(content) });
    }
    frames.truncate(frames.iter().rposition(|frame| frame.commit_pages > 0).map_or(0, |last| last + 1));
    Ok(Recovered::Frames(header, frames))
}

impl Header {
    pub fn parse(bytes: &[u8]) -> Option<Header> {
        let bytes = bytes.get(..WAL_HEADER_BYTES as usize)?;
        let (magic, page_bytes, (high, low)) = (pair(bytes, 0).0, pair(bytes, 8).0, pair(bytes, 16));
        let mut chain = Chain { is_big_endian: magic & 1 == 1, sums: (0, 0) };
        chain.add(&bytes[..24]);
        let is_page_size = page_bytes.is_power_of_two() && (512..=65_536).contains(&page_bytes);
        let header = Header { page_bytes, salt: u64::from(high) << 32 | u64::from(low), chain };
        (magic & !1 == MAGIC && is_page_size && chain.sums == pair(bytes, 24)).then_some(header)
    }
}

impl Chain {
    fn add(&mut self, bytes: &[u8]) {
        let (mut first, mut second) = self.sums;
        for words in bytes.as_chunks::<8>().0 {
            let words = match self.is_big_endian {
                true => u64::from_be_bytes(*words).rotate_left(32),
                false => u64::from_le_bytes(*words),
            };
            first = first.wrapping_add(words as u32).wrapping_add(second);
            second = second.wrapping_add((words >> 32) as u32).wrapping_add(first);
        }
        self.sums = (first, second);
    }
}

impl Part {
    #[inline]
    pub fn of(offset: u64, bytes: &[u8], page_bytes: u32) -> Part {
        let Some(offset) = offset.checked_sub(WAL_HEADER_BYTES).filter(|_| page_bytes > 0) else { return Part::Other };
        let frame_bytes = FRAME_HEADER_BYTES + u64::from(page_bytes);
        let index = (offset / frame_bytes) as usize;
        match (offset % frame_bytes, bytes.len() as u64) {
            (0, FRAME_HEADER_BYTES) => Part::FrameHeader(index, pair(bytes, 0)),
            (0, length) if length == frame_bytes => Part::Frame(index, pair(bytes, 0)),
            (FRAME_HEADER_BYTES, length) if length == u64::from(page_bytes) => Part::Page(index),
            _ => Part::Other,
        }
    }
}

/// The two big-endian numbers at `offset`.
#[inline]
fn pair(bytes: &[u8], offset: usize) -> (u32, u32) {
    let words = bytes[offset..].as_chunks::<4>().0;
    (u32::from_be_bytes(words[0]), u32::from_be_bytes(words[1]))
}
