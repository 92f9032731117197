//! A file of the simulated disk: its durable pages, its unflushed writes, and the effect of a
//! crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use thalweg_base::random::Random;

/// The unit of atomic writes, except for `CrashOutcome::Torn`.
pub const SECTOR_BYTES: u64 = 512;
const PAGE_BYTES: u64 = 4096;

/// A shared page, so that a disk can be cloned cheaply for each possible crash. It is stored
/// without the zeros at its end, because most of a small write group is padding.
pub type Page = Arc<[u8]>;

/// Returns the stored form of a whole page.
fn trimmed(page: &[u8]) -> Page {
    const STEP_BYTES: usize = 256;
    let mut steps = page.as_chunks::<STEP_BYTES>().0.iter();
    let last = steps.rposition(|step| *step != [0; STEP_BYTES]);
    page[..last.map_or(0, |last| (last + 1) * STEP_BYTES)].into()
}

/// Returns the whole page for its stored form.
fn padded(page: &[u8]) -> [u8; PAGE_BYTES as usize] {
    let mut whole = [0; PAGE_BYTES as usize];
    whole[..page.len()].copy_from_slice(page);
    whole
}

/// A completed write that no flush has covered yet.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The write's sequence number, in completion order.
    pub order: u64,
    pub at: u64,
    pub data: Bytes,
}

#[derive(Clone, Debug, Default)]
pub struct SimFile {
    /// The durable pages. Missing pages are zero.
    pages: BTreeMap<u64, Page>,
    /// The length as the process sees it.
    length: u64,
    /// The durable length, or `None` if the file's creation is not durable.
    durable_length: Option<u64>,
    /// The unflushed writes, oldest first.
    pending: Vec<Pending>,
    /// Sectors that are unreadable until they are rewritten.
    bad_sectors: BTreeSet<u64>,
}

impl SimFile {
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns an upper bound of the memory that the simulator uses for this file.
    pub fn resident_bytes(&self) -> u64 {
        let pending: usize = self.pending.iter().map(|write| write.data.len()).sum();
        self.pages.len() as u64 * PAGE_BYTES + pending as u64
    }

    /// Adds a write to the device's volatile cache.
    pub fn put(&mut self, pending: Pending) {
        if pending.data.is_empty() {
            return;
        }
        let end = pending.at + pending.data.len() as u64;
        let sectors = pending.at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        self.bad_sectors.retain(|sector| !sectors.contains(sector));
        self.length = self.length.max(end);
        self.pending.push(pending);
    }

    /// Persists all writes with a sequence number below `before`, as a flush does.
    pub fn persist(&mut self, before: u64) {
        let ended = |write: &Pending| write.order < before;
        let count = self.pending.iter().take_while(|write| ended(write)).count();
        let persisted: Vec<Pending> = self.pending.drain(..count).collect();
        for write in &persisted {
            self.store(write.at, &write.data);
        }
        let remaining = self.pending.iter();
        let reach = remaining
            .map(|write| write.at + write.data.len() as u64)
            .max();
        // A length that only a pending write has reached is not stable yet.
        let known = persisted
            .iter()
            .map(|write| write.at + write.data.len() as u64)
            .chain(self.durable_length)
            .max()
            .unwrap_or(0);
        let stable = if reach.is_some() { known } else { self.length };
        self.durable_length = Some(stable);
    }

    /// Persists one write and the earlier ones that it overlaps, as a durable write does.
    pub fn persist_one(&mut self, order: u64) {
        let Some(write) = self.pending.iter().find(|write| write.order == order) else {
            return;
        };
        let range = write.at..write.at + write.data.len() as u64;
        let touches = |write: &Pending| {
            write.order <= order
                && write.at < range.end
                && range.start < write.at + write.data.len() as u64
        };
        let pending = std::mem::take(&mut self.pending).into_iter();
        let (persisted, rest): (Vec<_>, Vec<_>) = pending.partition(touches);
        for write in &persisted {
            self.store(write.at, &write.data);
        }
        self.pending = rest;
        self.durable_length = Some(self.durable_length.unwrap_or(0).max(range.end));
    }

    /// Simulates a failed flush: persists a random part of the covered writes and drops the rest.
    pub fn persist_in_part(&mut self, before: u64, random: &mut Random) {
        let (covered, rest) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|write| write.order < before);
        self.pending = covered;
        self.keep_some(random);
        self.pending = rest;
    }

    /// Zeroes the first `length` bytes and makes that stable; the file grows if it must.
    pub fn prepare(&mut self, length: u64) {
        self.persist(u64::MAX);
        self.pages.retain(|page, _| page * PAGE_BYTES >= length);
        self.bad_sectors
            .retain(|sector| sector * SECTOR_BYTES >= length);
        self.length = self.length.max(length);
        self.durable_length = Some(self.length);
    }

    /// Simulates a crash during `prepare`, which leaves a new file with a random length.
    pub fn prepare_in_part(&mut self, length: u64, random: &mut Random) {
        if self.length == 0 {
            let pages = random.below(length / PAGE_BYTES + 1);
            self.length = pages * PAGE_BYTES;
            self.durable_length = Some(self.length);
        }
    }

    /// Reads a range, including unflushed writes. Returns `None` if it contains a bad sector.
    pub fn read(&self, at: u64, length: u64) -> Option<Vec<u8>> {
        // A read beyond the end is empty.
        let end = (at + length).min(self.length).max(at);
        let sectors = at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if self.bad_sectors.range(sectors).next().is_some() {
            return None;
        }
        Some(self.peek(at, end))
    }

    /// Returns the whole file, including unflushed writes and ignoring bad sectors.
    pub fn image(&self) -> Vec<u8> {
        self.peek(0, self.length)
    }

    fn peek(&self, at: u64, end: u64) -> Vec<u8> {
        let mut bytes = vec![0; (end - at) as usize];
        for (number, page) in self.pages.range(at / PAGE_BYTES..end.div_ceil(PAGE_BYTES)) {
            overlay(&mut bytes, at, number * PAGE_BYTES, &page[..]);
        }
        for write in &self.pending {
            overlay(&mut bytes, at, write.at, &write.data);
        }
        bytes
    }

    /// Simulates a power cut. Returns the number of torn writes, or `None` if the whole file is
    /// lost.
    pub fn cut_power(&mut self, random: &mut Random) -> Option<u64> {
        // A file whose creation was never flushed is lost half of the time.
        if self.durable_length.is_none() && random.one_in(2) {
            return None;
        }
        Some(self.keep_some(random))
    }

    /// Persists a random subset of the pending sectors. Returns the number of torn writes.
    fn keep_some(&mut self, random: &mut Random) -> u64 {
        let mut length = self.durable_length.unwrap_or(0);
        let mut torn = 0;
        for write in std::mem::take(&mut self.pending) {
            let mut outcome = CrashOutcome::draw(random, write.data.len());
            torn += u64::from(matches!(outcome, CrashOutcome::Torn(_)));
            for (number, sector) in write.data.chunks(SECTOR_BYTES as usize).enumerate() {
                let at = write.at + number as u64 * SECTOR_BYTES;
                let kept = outcome.of_sector(number, sector.len(), random);
                if kept > 0 {
                    self.store(at, &sector[..kept]);
                    length = length.max(at + sector.len() as u64);
                }
            }
        }
        self.length = length;
        self.durable_length = Some(length);
        torn
    }

    /// Flips one durable bit. Returns false if no page is stored there.
    pub fn flip_bit(&mut self, at: u64, bit: u32) -> bool {
        let Some(page) = self.pages.get_mut(&(at / PAGE_BYTES)) else {
            return false;
        };
        let mut whole = padded(page);
        whole[(at % PAGE_BYTES) as usize] ^= 1 << (bit % 8);
        *page = trimmed(&whole);
        true
    }

    /// Returns the durable page that contains `at`.
    pub fn page_at(&self, at: u64) -> Option<Page> {
        self.pages.get(&(at / PAGE_BYTES)).cloned()
    }

    /// Replaces the page that contains `at`. Returns false if it is missing or identical.
    pub fn replace_page(&mut self, at: u64, page: Page) -> bool {
        match self.pages.get_mut(&(at / PAGE_BYTES)) {
            Some(known) if *known != page => {
                *known = page;
                true
            }
            _ => false,
        }
    }

    /// Returns the position of `bytes` within a single durable page.
    pub fn find(&self, bytes: &[u8]) -> Option<u64> {
        self.pages.iter().find_map(|(number, page)| {
            let is_match = |part: &[u8]| part[0] == bytes[0] && part == bytes;
            let at = padded(page).windows(bytes.len()).position(is_match)?;
            Some(number * PAGE_BYTES + at as u64)
        })
    }

    /// Makes the sector that contains `at` unreadable.
    pub fn spoil(&mut self, at: u64) {
        self.bad_sectors.insert(at / SECTOR_BYTES);
    }

    /// Returns the number of a random durable page.
    pub fn some_page(&self, random: &mut Random) -> Option<u64> {
        let count = self.pages.len() as u64;
        let pick = random.below(count.max(1));
        self.pages.keys().nth(pick as usize).copied()
    }

    fn store(&mut self, at: u64, data: &[u8]) {
        let mut done = 0;
        while done < data.len() {
            let position = at + done as u64;
            let inside = (position % PAGE_BYTES) as usize;
            let count = (data.len() - done).min(PAGE_BYTES as usize - inside);
            let part = &data[done..done + count];
            let number = position / PAGE_BYTES;
            if part == [0; PAGE_BYTES as usize] {
                self.pages.remove(&number);
            } else if count == PAGE_BYTES as usize {
                self.pages.insert(number, trimmed(part));
            } else {
                let page = self.pages.entry(number).or_default();
                let mut whole = padded(page);
                whole[inside..inside + count].copy_from_slice(part);
                *page = trimmed(&whole);
            }
            done += count;
        }
    }
}

/// The part of an unflushed write that survives a power cut. Patterns are chosen explicitly, since
/// a coin flip per sector would rarely produce them.
enum CrashOutcome {
    Kept,
    Lost,
    /// This many leading sectors are kept.
    Prefix(usize),
    /// This many leading sectors are lost.
    Suffix(usize),
    /// Each sector is kept or lost independently.
    Scattered,
    /// Only this sector is lost.
    Hole(usize),
    /// This sector is partly kept, and those before it entirely.
    Torn(usize),
}

impl CrashOutcome {
    fn draw(random: &mut Random, bytes: usize) -> Self {
        let sectors = bytes.div_ceil(SECTOR_BYTES as usize) as u64;
        let some = random.below(sectors.max(1)) as usize;
        match random.below(8) {
            0 | 1 => Self::Kept,
            2 => Self::Lost,
            3 => Self::Prefix(some),
            4 => Self::Suffix(some),
            5 => Self::Scattered,
            6 => Self::Hole(some),
            _ => Self::Torn(some),
        }
    }

    /// Returns how many bytes of sector `number` are kept.
    fn of_sector(&mut self, number: usize, bytes: usize, random: &mut Random) -> usize {
        let kept = match *self {
            Self::Kept => true,
            Self::Lost => false,
            Self::Prefix(count) => number < count,
            Self::Suffix(count) => number >= count,
            Self::Scattered => random.one_in(2),
            Self::Hole(hole) => number != hole,
            Self::Torn(last) if number == last => return random.below(bytes as u64) as usize,
            Self::Torn(last) => number < last,
        };
        if kept { bytes } else { 0 }
    }
}

/// Copies the part of `source`, which begins at `from`, that overlaps `target`, which begins at
/// `at`.
fn overlay(target: &mut [u8], at: u64, from: u64, source: &[u8]) {
    let start = at.max(from);
    let end = (at + target.len() as u64).min(from + source.len() as u64);
    if start < end {
        let into = (start - at) as usize..(end - at) as usize;
        target[into].copy_from_slice(&source[(start - from) as usize..(end - from) as usize]);
    }
}
