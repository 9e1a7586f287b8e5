//! The checksums in memory, and the rule that says which versions of a page the database file may hold.

use std::collections::BTreeMap;

/// In place of a checksum: any content matches.
pub(super) const UNKNOWN: u32 = 0;

#[derive(Clone, Default)]
pub(super) struct Table {
    /// 0 while it is unknown.
    pub page_bytes: u32,
    /// The checksum of each page when the present WAL began.
    pub pages: Vec<u32>,
    /// The salt of the present WAL, if there is one.
    pub salt: Option<u64>,
    pub frames: Vec<Frame>,
    /// How many of the frames are committed.
    pub committed: usize,
    /// What this process has written to the database file since the WAL began, by page number.
    pub checkpointed: BTreeMap<u32, u32>,
    /// The right checksums of the pages that are known to be corrupt, by offset. They replace [`UNKNOWN`].
    pub corrupt: BTreeMap<u64, u32>,
    pub is_checked: bool,
    /// Nothing is recorded or verified until the next start.
    pub is_suspended: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Frame {
    pub page: u32,
    /// The size of the database if the frame commits a transaction, otherwise 0.
    pub commit_pages: u32,
    pub sum: u32,
}

/// Never [`UNKNOWN`].
#[inline]
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).max(1)
}

impl Table {
    pub fn suspended(corrupt: BTreeMap<u64, u32>) -> Table {
        Table { corrupt, is_suspended: true, is_checked: true, ..Table::default() }
    }

    /// A page must be the version that this process knows to be in the file, or a later one, which another program has
    /// checkpointed. An earlier one means that the disk has lost a write.
    pub fn matches_page(&self, offset: u64, length: usize, sum: u32) -> bool {
        // A corrupt page size in the file's header must not bypass the verification.
        let Some(number) = self.page_at(offset, length) else {
            return self.page_bytes == 0 && self.corrupt.get(&offset).is_none_or(|right| *right == sum);
        };
        let checkpointed = self.checkpointed.get(&number);
        let expected = checkpointed.or(self.pages.get(number as usize - 1)).copied().unwrap_or(UNKNOWN);
        let expected =
            if expected == UNKNOWN { self.corrupt.get(&offset).copied().unwrap_or(UNKNOWN) } else { expected };
        if expected == sum || expected == UNKNOWN {
            return true;
        }
        let versions = self.frames.iter().filter(|frame| frame.page == number).map(|frame| frame.sum);
        versions.skip_while(|version| checkpointed.is_some_and(|it| it != version)).any(|version| version == sum)
    }

    /// The checksum of a page once all committed frames are checkpointed.
    pub fn final_sum(&self, offset: u64, length: usize) -> Option<u32> {
        let recorded = self.page_at(offset, length).and_then(|number| {
            let last = self.frames.iter().take(self.committed).rfind(|frame| frame.page == number);
            last.map(|frame| frame.sum).or(self.pages.get(number as usize - 1).copied())
        });
        recorded.filter(|sum| *sum != UNKNOWN).or(self.corrupt.get(&offset).copied())
    }

    pub fn note_checkpointed(&mut self, offset: u64, length: usize, sum: u32) {
        if let Some(number) = self.page_at(offset, length) {
            self.checkpointed.insert(number, sum);
        }
    }

    /// A frame of the open transaction, or its next one.
    #[inline]
    pub fn open_frame(&mut self, index: usize) -> Option<&mut Frame> {
        if index == self.frames.len() {
            self.frames.push(Frame::default());
        }
        self.frames.get_mut(index).filter(|_| index >= self.committed)
    }

    /// Returns whether all of these frames are known. A lower count than before means that the WAL has been emptied,
    /// and its frames still have to be folded.
    #[inline]
    pub fn commit(&mut self, frames: usize) -> bool {
        self.committed = self.committed.max(frames);
        self.frames.truncate(self.committed);
        self.frames.len() == self.committed
    }

    /// Moves the committed frames into `pages`, before a WAL with the `next` salt and page size. Returns the changed
    /// pages, or `None` if the database has shrunk.
    pub fn fold(&mut self, next: Option<(u64, u32)>) -> Option<Vec<u32>> {
        let (mut changed, mut has_shrunk) = (Vec::new(), false);
        let committed = std::mem::take(&mut self.committed);
        for Frame { page, commit_pages, sum } in std::mem::take(&mut self.frames).into_iter().take(committed) {
            self.pages.resize(self.pages.len().max(page as usize), UNKNOWN);
            self.pages[page as usize - 1] = sum;
            changed.push(page);
            if commit_pages > 0 {
                has_shrunk |= self.pages.len() > commit_pages as usize;
                self.pages.resize(commit_pages as usize, UNKNOWN);
            }
        }
        self.checkpointed.clear();
        self.salt = next.map(|(salt, _)| salt);
        if let Some((_, page_bytes)) = next.filter(|_| !self.is_suspended) {
            self.page_bytes = page_bytes;
        }
        changed.sort_unstable();
        changed.dedup();
        (!has_shrunk).then_some(changed)
    }

    /// The numbers of those of the first `count` pages that have no checksum.
    pub fn unknown_pages(&mut self, page_bytes: u32, count: usize) -> Vec<u32> {
        if self.is_suspended {
            return Vec::new();
        }
        self.page_bytes = page_bytes;
        self.pages.resize(self.pages.len().max(count), UNKNOWN);
        (1..).zip(&self.pages[..count]).filter(|(_, sum)| **sum == UNKNOWN).map(|(number, _)| number).collect()
    }

    /// Sets a checksum, unless a fold has done so meanwhile.
    pub fn learn(&mut self, number: u32, sum: u32) {
        if let Some(entry @ &mut UNKNOWN) = self.pages.get_mut(number as usize - 1) {
            *entry = self.corrupt.get(&(u64::from(number - 1) * u64::from(self.page_bytes))).copied().unwrap_or(sum);
        }
    }

    fn page_at(&self, offset: u64, length: usize) -> Option<u32> {
        let page_bytes = u64::from(self.page_bytes);
        let index = offset.checked_div(page_bytes)?;
        (length as u64 == page_bytes && index * page_bytes == offset).then_some(index as u32 + 1)
    }
}
