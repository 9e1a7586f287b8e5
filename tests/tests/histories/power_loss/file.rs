//! The content of a file: what programs read, and what is on stable storage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A disk writes a page as a whole or not at all.
pub const PAGE_BYTES: usize = 4096;

#[derive(Default)]
pub struct File {
    present: Content,
    stable: Content,
    /// The pages that have changed since the last sync.
    dirty: BTreeSet<usize>,
}

#[derive(Clone, Default)]
struct Content {
    length: usize,
    /// A missing page has zeros.
    pages: BTreeMap<usize, Arc<[u8; PAGE_BYTES]>>,
}

impl File {
    pub fn length(&self) -> usize {
        self.present.length
    }

    pub fn read(&self, offset: usize, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count.min(self.length().saturating_sub(offset))];
        for Piece { page, in_page, in_bytes } in chunks(offset, bytes.len()) {
            if let Some(page) = self.present.pages.get(&page) {
                bytes[in_bytes].copy_from_slice(&page[in_page]);
            }
        }
        bytes
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        for Piece { page, in_page, in_bytes } in chunks(offset, bytes.len()) {
            self.dirty.insert(page);
            let page = self.present.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_BYTES]));
            Arc::make_mut(page)[in_page].copy_from_slice(&bytes[in_bytes]);
        }
        self.present.length = self.length().max(offset + bytes.len());
    }

    pub fn set_length(&mut self, length: usize) {
        self.dirty.extend(self.present.pages.range(length / PAGE_BYTES..).map(|(page, _)| *page));
        self.present.set_length(length);
    }

    pub fn sync(&mut self) {
        self.write_back(&mut || true);
    }

    /// Forgets what was not synced, except for the pages, and the length, for which `survives` says otherwise.
    pub fn lose_power(&mut self, survives: &mut impl FnMut() -> bool) {
        self.write_back(survives);
        self.present = self.stable.clone();
    }

    fn write_back(&mut self, is_written: &mut impl FnMut() -> bool) {
        let length = if is_written() { self.present.length } else { self.stable.length };
        for number in std::mem::take(&mut self.dirty).into_iter().filter(|_| is_written()) {
            match self.present.pages.get(&number) {
                Some(page) => self.stable.pages.insert(number, page.clone()),
                None => self.stable.pages.remove(&number),
            };
        }
        self.stable.set_length(length);
    }
}

impl Content {
    fn set_length(&mut self, length: usize) {
        self.length = length;
        self.pages.split_off(&length.div_ceil(PAGE_BYTES));
        if let Some(last) = self.pages.get_mut(&(length / PAGE_BYTES)) {
            Arc::make_mut(last)[length % PAGE_BYTES..].fill(0);
        }
    }
}

/// The part of a read or a write that lies in one page.
struct Piece {
    page: usize,
    in_page: std::ops::Range<usize>,
    in_bytes: std::ops::Range<usize>,
}

fn chunks(offset: usize, count: usize) -> impl Iterator<Item = Piece> {
    (offset / PAGE_BYTES..(offset + count).div_ceil(PAGE_BYTES)).map(move |page| {
        let page_start = page * PAGE_BYTES;
        let (start, end) = (page_start.max(offset), (page_start + PAGE_BYTES).min(offset + count));
        Piece { page, in_page: start - page_start..end - page_start, in_bytes: start - offset..end - offset }
    })
}

#[test]
fn only_what_was_synced_is_certain_to_survive() {
    let after = |survivors: &[bool]| {
        let mut file = File::default();
        file.write(0, &[1; PAGE_BYTES + 1]);
        file.sync();
        file.write(PAGE_BYTES - 1, &[2; 3]);
        let mut survivors = survivors.iter();
        file.lose_power(&mut || *survivors.next().unwrap());
        file.read(PAGE_BYTES - 2, 10)
    };
    assert_eq!(after(&[false, false, false]), [1, 1, 1]);
    assert_eq!(after(&[true, true, true]), [1, 2, 2, 2]);
    assert_eq!(after(&[true, false, true]), [1, 1, 2, 2], "the second page without the first");
    assert_eq!(after(&[true, false, false]), [1, 1, 1, 0], "the length without the content");
}
