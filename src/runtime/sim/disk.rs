//! A shard's directory on a simulated disk.
//!
//! `submit` starts an operation and returns its completion time; `finish` completes it. The caller
//! may complete operations in any order, or crash in between.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::corruption::Corruption;
use super::directory::SimDirectory;
use super::faults::{DiskFaults, Plant, Tally};
use super::file::{Pending, SECTOR_BYTES, SimFile};
use super::slowness::DiskSpeed;
use super::write_buffer::CachedFile;
use crate::block::{Block, BlockPool};
use crate::disk::{DiskDone, DiskError, DiskOp, DiskOutput, DiskSpace, FileId, Ticket};
use thalweg_base::limits::ALIGN_BYTES;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Position, Span, Ticks};

/// The factor by which durable writes fail more rarely than flushes, as they are far more common.
const DURABLE_PER_FLUSH: u64 = 50;

/// Maximum latency of a write to the page cache.
const CACHED_WRITE_MAX: Span = Span::micros(20);

pub(super) const EIO: i32 = 5;
pub(super) const ENOENT: i32 = 2;
pub(super) const ENOSPC: i32 = 28;

/// One shard's disk. It outlives the process that uses it.
#[derive(Clone, Debug)]
pub struct SimDisk {
    pub(super) files: BTreeMap<FileId, SimFile>,
    write_buffer: Option<CachedFile>,
    in_flight: BTreeMap<Ticket, InFlight>,
    pub(super) faults: DiskFaults,
    pub speed: Option<DiskSpeed>,
    /// When a disk with a `speed` has done all operations so far.
    free_at: Ticks,
    plant: Option<Plant>,
    /// The random stream for latencies.
    latency_rng: Random,
    /// The random stream for injected faults.
    pub(super) fault_rng: Random,
    /// The random stream that decides what survives a crash.
    crash_rng: Random,
    pub tally: Tally,
    /// The sequence number of the next completed write.
    next_order: u64,
    /// The injected corruptions, oldest first.
    corruptions: Vec<Corruption>,
    /// Durable writes since `take_durable_writes`. None until that is first called.
    durable_writes: Option<Vec<Bytes>>,
}

#[derive(Clone, Debug)]
struct InFlight {
    op: DiskOp,
    /// For a flush, the sequence number of the first write that it does not cover.
    covers: u64,
}

impl SimDisk {
    pub fn new(seed: u64, faults: DiskFaults) -> Self {
        let mut seeds = Random::with_seed(seed);
        Self {
            files: BTreeMap::new(),
            write_buffer: None,
            in_flight: BTreeMap::new(),
            faults,
            plant: None,
            speed: None,
            free_at: Ticks(0),
            latency_rng: seeds.fork(1),
            fault_rng: seeds.fork(2),
            crash_rng: seeds.fork(3),
            tally: Tally::default(),
            next_order: 0,
            corruptions: Vec::new(),
            durable_writes: None,
        }
    }

    /// Clones the disk, with `seed` deciding what survives a crash.
    pub fn copy_with_crash_seed(&self, seed: u64) -> Self {
        let crash_rng = Random::with_seed(seed);
        Self {
            crash_rng,
            ..self.clone()
        }
    }

    pub fn set_faults(&mut self, faults: DiskFaults) {
        self.faults = faults;
    }

    pub fn set_plant(&mut self, plant: Option<Plant>) {
        self.plant = plant;
    }

    /// Returns true if any corruption was injected.
    pub fn is_corrupted(&self) -> bool {
        !self.corruptions.is_empty()
    }

    /// Returns the injected corruptions, oldest first, so that a checker can excuse their effects.
    pub fn corruptions(&self) -> &[Corruption] {
        &self.corruptions
    }

    /// Returns each file's contents as the process sees them, ignoring read faults and bad sectors.
    pub fn images(&self) -> impl Iterator<Item = Vec<u8>> {
        self.files.values().map(SimFile::image)
    }

    /// Returns the content of the write buffer, which survives a kill.
    #[cfg(any(test, feature = "testing"))]
    pub fn write_buffer(&self) -> &[u8] {
        self.write_buffer.as_ref().map_or(&[], |file| &file.cached)
    }

    /// Returns the data of the durable writes since the last call. The first call starts recording.
    pub fn take_durable_writes(&mut self) -> Vec<Bytes> {
        self.durable_writes.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns the total length of the files.
    pub fn used(&self) -> ByteCount {
        ByteCount(self.files.values().map(SimFile::length).sum())
    }

    /// Returns the memory that the simulator uses for the file contents.
    pub fn resident_bytes(&self) -> u64 {
        self.files.values().map(SimFile::resident_bytes).sum()
    }

    /// Returns a blocking view of the disk. After `ops_left` operations the process crashes: all
    /// further ones fail, and the caller follows up with `cut_power` or `kill`.
    pub fn directory(&mut self, pool: BlockPool, ops_left: Option<u64>) -> SimDirectory<'_> {
        SimDirectory::new(self, pool, ops_left)
    }

    /// Starts an operation and returns its completion time.
    pub fn submit(&mut self, now: Ticks, op: DiskOp) -> Ticks {
        op.assert_aligned();
        let ticket = op.ticket();
        let mut span = self.latency_rng.below(self.faults.latency_max.0.max(1));
        let is_slow = self.fault_rng.one_in(self.faults.slow);
        if is_slow {
            self.tally.hit("disk: slow");
            span *= 100;
        }
        let covers = self.next_order;
        let is_flush = matches!(op, DiskOp::Flush { .. });
        if is_flush && self.plant == Some(Plant::AckBeforeFlush) {
            span = 0;
        }
        let earlier = self.in_flight.insert(ticket, InFlight { op, covers });
        assert!(earlier.is_none(), "{ticket:?} is in flight twice");
        // A write to the page cache does not wait for the device, but may for its file system.
        if self.is_cached_write(ticket) && !is_slow {
            span = span.min(CACHED_WRITE_MAX.0);
        } else if let Some(speed) = self.speed {
            self.free_at = speed.done_at(&self.in_flight[&ticket].op, self.free_at.max(now));
            return self.free_at + Span(span);
        }
        now + Span(span)
    }

    /// Returns whether an operation in flight only writes to the page cache.
    pub fn is_cached_write(&self, ticket: Ticket) -> bool {
        let op = &self.in_flight[&ticket].op;
        matches!(op, DiskOp::Write { file, .. } if *file == FileId::WRITE_BUFFER)
    }

    /// Returns the tickets of the operations in flight.
    pub fn in_flight(&self) -> Vec<Ticket> {
        self.in_flight.keys().copied().collect()
    }

    /// Returns the bytes of the reads in flight.
    pub fn reading_bytes(&self) -> u64 {
        let lengths = self.in_flight.values().map(|in_flight| match in_flight.op {
            DiskOp::Read { length, .. } => length.0,
            _ => 0,
        });
        lengths.sum()
    }

    /// Returns true if a flush is in flight, or a write of anything but zeroes.
    pub fn is_writing(&self) -> bool {
        let mut ops = self.in_flight.values().map(|in_flight| &in_flight.op);
        ops.any(|op| match op {
            DiskOp::Write { data, .. } => data.iter().any(|byte| *byte != 0),
            _ => matches!(op, DiskOp::Flush { .. }),
        })
    }

    /// Completes an operation.
    pub fn finish(&mut self, ticket: Ticket) -> DiskDone {
        let InFlight { op, covers } = self.in_flight.remove(&ticket).expect("it is in flight");
        let result = match op {
            DiskOp::Write {
                file,
                at,
                data,
                durable,
                ..
            } => self.write(file, at, data, durable),
            DiskOp::Flush { file, .. } => self.flush(file, covers),
            DiskOp::Read {
                file, at, length, ..
            } => self.read(file, at, length),
            DiskOp::Prepare { file, length, .. } => self.prepare(file, length),
            DiskOp::Remove { file, .. } => self.remove(file),
            DiskOp::Space { .. } => Ok(DiskOutput::Space(self.space())),
        };
        DiskDone { ticket, result }
    }

    fn write(
        &mut self,
        file: FileId,
        at: Position,
        data: Bytes,
        durable: bool,
    ) -> Result<DiskOutput, DiskError> {
        if let (FileId::WRITE_BUFFER, Some(cached)) = (file, &mut self.write_buffer) {
            if self.fault_rng.one_in(self.faults.write_error) {
                self.tally.hit("disk: write buffer error");
                return Err(refused("write", file, at, EIO));
            }
            self.tally.hit("disk: write buffer written");
            cached.write(at, &data, &mut self.crash_rng);
            return Ok(DiskOutput::Written(ByteCount(data.len() as u64)));
        }
        if !self.files.contains_key(&file) {
            return Err(refused("write", file, at, ENOENT));
        }
        if self.fault_rng.one_in(self.faults.write_error) {
            self.tally.hit("disk: write error");
            self.put_some(file, at, &data);
            return Err(refused("write", file, at, EIO));
        }
        // A durable write includes a flush, which fails more rarely than an explicit one.
        if durable
            && self
                .fault_rng
                .one_in(self.faults.flush_error * DURABLE_PER_FLUSH)
        {
            self.tally.hit("disk: flush error");
            self.put_some(file, at, &data);
            return Err(refused("flush", file, at, EIO));
        }
        if self.fault_rng.one_in(self.faults.misdirect) {
            self.misdirect(file, at, &data, durable);
            return Ok(DiskOutput::Written(ByteCount(data.len() as u64)));
        }
        let mut count = data.len();
        if self.fault_rng.one_in(self.faults.short_write) {
            self.tally.hit("disk: short write");
            count = self.fault_rng.below(count as u64 / 512) as usize * 512;
        }
        self.put(file, at, data.slice(..count), durable);
        Ok(DiskOutput::Written(ByteCount(count as u64)))
    }

    pub(super) fn put(&mut self, file: FileId, at: Position, data: Bytes, durable: bool) {
        if let Some(writes) = &mut self.durable_writes
            && durable
            && self.plant.is_none()
        {
            writes.push(Bytes::copy_from_slice(&data));
        }
        let order = self.next_order;
        self.next_order += 1;
        let file = self.files.entry(file).or_default();
        file.put(Pending {
            order,
            at: at.0,
            data,
        });
        match self.plant {
            _ if !durable => {}
            Some(Plant::NoFlush) => {}
            // Persist the earlier writes, but not this one.
            Some(Plant::AckBeforeFlush) => file.persist(order),
            // Persist only this write; it guarantees nothing about earlier ones.
            _ => file.persist_one(order),
        }
    }

    /// Writes a random subset of the sectors of a failed write.
    pub(super) fn put_some(&mut self, file: FileId, at: Position, data: &Bytes) {
        for (number, start) in (0..data.len()).step_by(512).enumerate() {
            if self.crash_rng.one_in(2) {
                let sector = data.slice(start..(start + 512).min(data.len()));
                self.put(file, Position(at.0 + number as u64 * 512), sector, false);
            }
        }
    }

    /// Writes the data to a random page of a random file instead of its target.
    fn misdirect(&mut self, file: FileId, at: Position, data: &Bytes, durable: bool) {
        self.tally.hit("disk: misdirected write");
        let numbers: Vec<FileId> = self.files.keys().copied().collect();
        let victim = numbers[self.fault_rng.below(numbers.len() as u64) as usize];
        let length = self.files[&victim].length();
        let pages = length.saturating_sub(data.len() as u64) / ALIGN_BYTES.0;
        let target = Position(self.fault_rng.below(pages + 1) * ALIGN_BYTES.0);
        let length = data.len() as u64;
        let mut corruption =
            Corruption::of(&self.files[&victim], victim, target.0..target.0 + length);
        corruption.strayed = Some((at, data.clone()));
        self.corruptions.push(corruption);
        if (victim, target) != (file, at) {
            self.put(victim, target, data.clone(), durable);
        }
    }

    fn flush(&mut self, file: FileId, covers: u64) -> Result<DiskOutput, DiskError> {
        let at = Position(0);
        let Some(known) = self.files.get_mut(&file) else {
            return Err(refused("flush", file, at, ENOENT));
        };
        if self.fault_rng.one_in(self.faults.flush_error) {
            self.tally.hit("disk: flush error");
            known.persist_in_part(covers, &mut self.crash_rng);
            return Err(refused("flush", file, at, EIO));
        }
        match self.plant {
            Some(Plant::NoFlush) => {}
            // The latest writes become durable only with a later flush.
            Some(Plant::AckBeforeFlush) => known.persist(covers.saturating_sub(4)),
            _ => known.persist(covers),
        }
        Ok(DiskOutput::Flushed)
    }

    pub(super) fn flush_now(&mut self, file: FileId) -> Result<(), DiskError> {
        self.flush(file, u64::MAX).map(|_| ())
    }

    fn read(
        &mut self,
        file: FileId,
        at: Position,
        length: ByteCount,
    ) -> Result<DiskOutput, DiskError> {
        let bytes = self.bytes(file, at, length)?;
        Ok(DiskOutput::Read(block_of(&BlockPool::default(), &bytes)))
    }

    pub(super) fn bytes(
        &mut self,
        file: FileId,
        at: Position,
        length: ByteCount,
    ) -> Result<Vec<u8>, DiskError> {
        if let (FileId::WRITE_BUFFER, Some(cached)) = (file, &self.write_buffer) {
            let rest = cached.cached.get(at.0 as usize..).unwrap_or_default();
            return Ok(rest[..rest.len().min(length.as_usize())].to_vec());
        }
        let Some(known) = self.files.get(&file) else {
            return Err(refused("read", file, at, ENOENT));
        };
        if self.fault_rng.one_in(self.faults.read_error) {
            self.tally.hit("disk: read error");
            return Err(refused("read", file, at, EIO));
        }
        let Some(mut bytes) = known.read(at.0, length.0) else {
            self.tally.hit("disk: bad sector read");
            return Err(refused("read", file, at, EIO));
        };
        if !bytes.is_empty() && self.fault_rng.one_in(self.faults.read_flip) {
            self.tally.hit("disk: bit flipped in a read");
            let target = self.fault_rng.below(bytes.len() as u64) as usize;
            bytes[target] ^= 1 << self.fault_rng.below(8);
        }
        Ok(bytes)
    }

    pub(super) fn prepare(
        &mut self,
        file: FileId,
        length: ByteCount,
    ) -> Result<DiskOutput, DiskError> {
        let held = self.files.get(&file).map_or(0, SimFile::length);
        let wanted = length.0.saturating_sub(held);
        if wanted > self.space().usable.0 || self.fault_rng.one_in(self.faults.full) {
            self.tally.hit("disk: full");
            return Err(refused("prepare", file, Position(0), ENOSPC));
        }
        if file == FileId::WRITE_BUFFER {
            self.write_buffer = Some(CachedFile::zeroed(length.as_usize()));
            return Ok(DiskOutput::Prepared { written: true });
        }
        self.files.entry(file).or_default().prepare(length.0);
        let written = held > length.0;
        Ok(DiskOutput::Prepared { written })
    }

    pub(super) fn remove(&mut self, file: FileId) -> Result<DiskOutput, DiskError> {
        // Removing a missing file succeeds.
        self.files.remove(&file);
        self.write_buffer.take_if(|_| file == FileId::WRITE_BUFFER);
        Ok(DiskOutput::Removed)
    }

    pub(super) fn space(&self) -> DiskSpace {
        let total = self.faults.capacity;
        DiskSpace {
            usable: ByteCount(total.0.saturating_sub(self.used().0)),
            total,
        }
    }

    /// Simulates a process kill: completed writes stay, and operations in flight may or may not
    /// apply.
    pub fn kill(&mut self) {
        for (_, InFlight { op, covers }) in std::mem::take(&mut self.in_flight) {
            let some = self.crash_rng.below(3);
            match op {
                DiskOp::Write { file, at, data, .. } if file == FileId::WRITE_BUFFER => {
                    if let Some(cached) = &mut self.write_buffer {
                        cached.write(
                            at,
                            &data[..data.len() * some as usize / 2],
                            &mut self.crash_rng,
                        );
                    }
                }
                DiskOp::Prepare { file, length, .. } if file == FileId::WRITE_BUFFER => {
                    let length = length.as_usize() * some as usize / 2;
                    self.write_buffer = Some(CachedFile::zeroed(length));
                }
                DiskOp::Write { file, at, data, .. } if self.files.contains_key(&file) => {
                    match some {
                        0 => {}
                        1 => self.put(file, at, data, false),
                        _ => self.put_some(file, at, &data),
                    }
                }
                DiskOp::Flush { file, .. } if some == 0 && self.plant.is_none() => {
                    let known = self.files.get_mut(&file);
                    known.into_iter().for_each(|file| file.persist(covers));
                }
                DiskOp::Prepare { file, length, .. } if some > 0 => {
                    let made = self.files.entry(file).or_default();
                    match some {
                        1 => made.prepare(length.0),
                        _ => made.prepare_in_part(length.0, &mut self.crash_rng),
                    }
                }
                DiskOp::Remove { file, .. } if some > 0 => drop(self.files.remove(&file)),
                _ => {}
            }
        }
    }

    /// Simulates a power cut, which loses any subset of the unflushed data.
    pub fn cut_power(&mut self) {
        self.kill();
        let crash_rng = &mut self.crash_rng;
        if let Some(cached) = &mut self.write_buffer {
            cached.cut_power(crash_rng);
        }
        let mut torn = 0;
        self.files.retain(|_, file| {
            let kept = file.cut_power(crash_rng);
            torn += kept.unwrap_or(0);
            kept.is_some()
        });
        self.tally.add("torn write", torn);
    }

    /// Flips a random stored bit, and returns its position.
    pub fn rot(&mut self) -> Option<(FileId, Position)> {
        let (file, at) = self.random_position()?;
        let bit = self.fault_rng.below(8) as u32;
        let known = self.files.get_mut(&file)?;
        let corruption = Corruption::of(known, file, at.0..at.0 + 1);
        let flipped = known.flip_bit(at.0, bit);
        self.corruptions.extend(flipped.then_some(corruption));
        self.tally.add("disk: bit rot", u64::from(flipped));
        flipped.then_some((file, at))
    }

    /// Flips a bit at `offset` in the page that contains `bytes`. Returns false if there is none.
    pub fn rot_page_of(&mut self, bytes: &[u8], offset: u64) -> bool {
        let mut files = self.files.iter_mut();
        let corruption = files.find_map(|(number, file)| {
            let at = file.find(bytes)? / ALIGN_BYTES.0 * ALIGN_BYTES.0 + offset;
            let corruption = Corruption::of(file, *number, at..at + 1);
            file.flip_bit(at, 3).then_some(corruption)
        });
        let flipped = corruption.is_some();
        self.corruptions.extend(corruption);
        flipped
    }

    /// Flips a bit in the last of these bytes, in each file that stores them within one page.
    /// Returns false if no file does.
    pub fn rot_bytes(&mut self, bytes: &[u8]) -> bool {
        let before = self.corruptions.len();
        for (number, file) in &mut self.files {
            if let Some(at) = file.find(bytes).map(|at| at + bytes.len() as u64 - 1) {
                self.corruptions
                    .push(Corruption::of(file, *number, at..at + 1));
                file.flip_bit(at, 3);
            }
        }
        self.corruptions.len() > before
    }

    /// As `rot_bytes`, but spares each file with a probability of one in three. With `in_page`, the
    /// bit is that far from the start of the page that holds the bytes.
    #[cfg(any(test, feature = "testing"))]
    pub fn rot_some_copies(&mut self, bytes: &[u8], in_page: Option<u64>) -> bool {
        let before = self.corruptions.len();
        for (number, file) in &mut self.files {
            if let Some(at) = file.find(bytes).filter(|_| !self.fault_rng.one_in(3)) {
                let at = in_page.map_or(at, |offset| at - at % ALIGN_BYTES.0 + offset);
                self.corruptions
                    .push(Corruption::of(file, *number, at..at + 1));
                file.flip_bit(at, 3);
            }
        }
        self.corruptions.len() > before
    }

    /// Makes a random used sector unreadable, and returns a position in it.
    pub fn spoil(&mut self) -> Option<(FileId, Position)> {
        let (file, at) = self.random_position()?;
        let known = self.files.get_mut(&file)?;
        let sector = at.0 / SECTOR_BYTES * SECTOR_BYTES;
        self.corruptions
            .push(Corruption::of(known, file, sector..sector + SECTOR_BYTES));
        known.spoil(at.0);
        self.tally.hit("disk: sector spoilt");
        Some((file, at))
    }

    /// Overwrites a random page with another, like a misdirected write, and returns its position.
    pub fn misplace(&mut self) -> Option<(FileId, Position)> {
        let (from, source) = self.random_position()?;
        let (file, at) = self.random_position()?;
        let page = self.files[&from].page_at(source.0)?;
        let known = self.files.get_mut(&file)?;
        let start = at.0 / ALIGN_BYTES.0 * ALIGN_BYTES.0;
        let corruption = Corruption::of(known, file, start..start + ALIGN_BYTES.0);
        let replaced = known.replace_page(at.0, page);
        self.corruptions.extend(replaced.then_some(corruption));
        self.tally.add("disk: write astray", u64::from(replaced));
        replaced.then_some((file, Position(start)))
    }

    fn random_position(&mut self) -> Option<(FileId, Position)> {
        let numbers: Vec<FileId> = self.files.keys().copied().collect();
        let pick = self.fault_rng.below(numbers.len().max(1) as u64) as usize;
        let file = *numbers.get(pick)?;
        let page = self.files[&file].some_page(&mut self.fault_rng)?;
        let inside = self.fault_rng.below(ALIGN_BYTES.0);
        Some((file, Position(page * ALIGN_BYTES.0 + inside)))
    }
}

pub(super) fn block_of(pool: &BlockPool, bytes: &[u8]) -> Block {
    let mut block = pool.take(ByteCount(bytes.len() as u64));
    block.append(bytes);
    block
}

pub(super) fn refused(call: &'static str, file: FileId, at: Position, errno: i32) -> DiskError {
    DiskError {
        call,
        file,
        at,
        errno,
    }
}

#[cfg(test)]
mod tests;
