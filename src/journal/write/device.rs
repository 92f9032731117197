//! Issuing the writer's disk operations and handling their completions.

use crate::format::group::UNIT;
use crate::format::superblock::SUPERBLOCK_FILE;
use crate::scheduler::Tickets;
use thalweg_base::limits::JOURNAL_SEAL_WAIT;
use thalweg_base::{ByteCount, Now, Position, Ticks};
use thalweg_runtime::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};

use super::checkpoint::Round;
use super::pacer::{PACED_BYTES_MAX, Totals};
use super::writer::{Purpose, Writer};

/// On a fast device, twice as many groups may be in flight if the next has this size. The one
/// journal of a topic then gives the device as much to do as two. A smaller group waits instead,
/// and collects more entries for its flush.
const LARGE_GROUP_BYTES: ByteCount = ByteCount::kib(256);

impl Writer {
    fn track(&mut self, purpose: Purpose, tickets: &mut Tickets) -> Ticket {
        let ticket = tickets.allocate();
        self.in_flight.insert(ticket, purpose);
        ticket
    }

    /// Submits write groups up to the in-flight limit: the queued ones first, then the open one.
    #[inline]
    pub fn write_groups(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        // Most turns stage nothing, and an empty group is only written as a seal.
        if self.appender.is_empty() && self.appender.groups.is_empty() && !self.is_seal_due(now) {
            return;
        }
        while self.has_capacity_for_next_group() {
            let full = self.appender.unflushed.is_full();
            if full || (!self.appender.has_queued() && !self.seal_if_due(now)) {
                break;
            }
            if self.files.overlaps_zeroing(self.appender.tail()) || self.awaits_version() {
                break;
            }
            let durable = self.writes_durable;
            let Some((group, durable)) = self.appender.start_write(now.ticks, durable) else {
                break;
            };
            let (file, at) = (group.file, Position(u64::from(group.at)));
            let (sequence, data) = (group.sequence, group.bytes.clone());
            let length = ByteCount(data.len() as u64);
            self.counts.groups += 1;
            self.counts.flushes += u64::from(durable);
            self.counts.written.0 += length.0;
            let purpose = Purpose::Group {
                sequence,
                file,
                at,
                length,
                began: now.ticks,
                durable,
            };
            let totals = || Totals {
                entries: self.counts.entries,
                records: self.counts.records,
                background_bytes: self.scheduler.device.requested_bytes(),
            };
            self.pacer.on_write(now.ticks, totals);
            self.scheduler.device.on_group(now.ticks, length);
            self.files.on_group(length, self.pacer.rate().is_some());
            let ticket = self.track(purpose, tickets);
            disk.push(DiskOp::Write {
                ticket,
                file,
                at,
                data,
                durable,
            });
        }
    }

    #[inline]
    fn has_capacity_for_next_group(&self) -> bool {
        let in_flight = self.appender.in_flight();
        in_flight < self.groups_in_flight
            || in_flight < 2 * self.groups_in_flight
                && self.speed.is_fast()
                && self.appender.next_write_bytes() >= LARGE_GROUP_BYTES.as_usize()
    }

    /// Seals the open group if its rows are due, or as an empty seal after an idle period.
    fn seal_if_due(&mut self, now: Now) -> bool {
        if self.appender.is_empty() {
            if !self.is_seal_due(now) {
                return false;
            }
            if !self.appender.has_unit() {
                // The segment is full, so no seal fits. The superblock records the flush at
                // shutdown.
                self.unsealed = false;
                return false;
            }
        } else if self.paced_until() > Some(now.ticks) || self.lingers(now.ticks) {
            return false;
        }
        self.seal_group();
        true
    }

    /// Returns whether an empty group must record that all earlier ones are flushed.
    #[inline]
    fn is_seal_due(&self, now: Now) -> bool {
        self.unsealed && (self.is_idle(now) || self.closing) && self.is_drained()
    }

    /// Returns the earliest time for the open group, if the pacer applies to it.
    #[inline]
    pub(super) fn paced_until(&self) -> Option<Ticks> {
        let next_write = self.pacer.next_write()?;
        let is_small = self.has_open_rows() && self.appender.open_bytes() <= PACED_BYTES_MAX;
        (is_small && !self.closing).then_some(next_write)
    }

    /// Issues one flush per file with unflushed groups, if due. These are relaxed groups and those
    /// after them; durable writes need no flush.
    #[inline]
    pub fn flush_written(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let unflushed = &self.appender.unflushed;
        if unflushed.is_empty() {
            return;
        }
        let due = unflushed.is_due(now.ticks, self.appender.tail().segment);
        if !due && !self.closing && !self.is_idle(now) {
            return;
        }
        while let Some((ticket, file)) = self.appender.unflushed.next_flush(|| tickets.allocate()) {
            let began = now.ticks;
            self.in_flight.insert(ticket, Purpose::Flush { began });
            self.counts.flushes += 1;
            disk.push(DiskOp::Flush { ticket, file });
        }
    }

    /// Returns whether there has been nothing to write for `JOURNAL_SEAL_WAIT`.
    fn is_idle(&self, now: Now) -> bool {
        self.is_all_written() && now.ticks >= self.idle_since + JOURNAL_SEAL_WAIT
    }

    /// Writes the next pages of the oldest pending footer.
    #[inline]
    pub fn write_footer(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        if self.footers.are_done()
            || self.footers.in_flight
            || self.files.overlaps_zeroing(self.appender.tail())
        {
            return;
        }
        let unflushed = self.appender.unflushed_from();
        (self.footers).start_next(&self.catalog, &self.settings, unflushed);
        let has_producers = self.scheduler.device.has_producers(self.now);
        let disk_state = (has_producers, self.pacer.rate().is_some());
        let encoded = (self.footers).encode(self.now, disk_state, &self.catalog, &self.pool);
        let Some(writer) = encoded else {
            return;
        };
        let ticket = tickets.allocate();
        let (op, length) = writer.next(&self.catalog, ticket);
        self.scheduler.submit_write(op, disk);
        self.footers.in_flight = true;
        self.in_flight.insert(ticket, Purpose::Footer { length });
    }

    /// Writes the next superblock generation when a segment table is durable, at a clean stop, or
    /// when the format version rises.
    #[inline]
    pub fn write_superblock(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        if self.superblock_in_flight {
            return;
        }
        let flushed = self.appender.flushed;
        if let Round::Table {
            group,
            segment,
            at,
            replay_from,
        } = self.checkpoints.round
            && flushed >= group
        {
            self.checkpoints.round = Round::Superblock { replay_from };
            self.superblock.table = Some((segment, at));
            self.superblock.replay_from = replay_from;
        } else if self.closing && self.is_drained() && !self.unsealed {
            self.superblock.clean = true;
        } else if self.version >= self.superblock.version {
            return;
        }
        self.superblock.flushed = flushed;
        self.superblock.generation += 1;
        self.superblock_in_flight = true;
        let mut block = self.pool.take(ByteCount(UNIT as u64));
        self.superblock.write(block.spare());
        block.advance(UNIT);
        let version = self.superblock.version;
        let ticket = self.track(Purpose::Superblock { version }, tickets);
        disk.push(DiskOp::Write {
            ticket,
            file: SUPERBLOCK_FILE,
            at: self.superblock.at(),
            data: block.freeze(),
            durable: true,
        });
    }

    /// Submits the reads that the scheduler admits beside the groups in flight.
    #[inline(always)]
    pub fn submit_reads(&mut self, disk: &mut Vec<DiskOp>) {
        if self.scheduler.has_queued() {
            self.scheduler.submit_reads(self.now, disk);
        }
    }

    /// Zeroes the file ahead of the tail, if no other background I/O needs the device.
    #[inline]
    pub fn write_zeroes(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let is_free = self.scheduler.is_idle() && self.scheduler.device.has_capacity(self.now);
        if self.closing || !is_free || self.is_only_buffering() {
            return;
        }
        let (tail, is_writing) = (self.appender.tail(), !self.is_all_written());
        if let Some(op) = (self.files).next_zeroes(tail, is_writing, &self.pool, tickets) {
            if let DiskOp::Write { data, .. } = &op {
                self.counts.zeroed.0 += data.len() as u64;
            }
            self.scheduler.submit_write(op, disk);
        }
    }

    /// Returns when the oldest pending write or flush of a group began.
    pub fn oldest_write(&self) -> Option<Ticks> {
        let began = self.in_flight.values().filter_map(|it| match it {
            Purpose::Group { began, .. } | Purpose::Flush { began } => Some(*began),
            Purpose::Superblock { .. } | Purpose::Footer { .. } => None,
        });
        began.min()
    }

    /// Handles the completion of a disk operation other than a read.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        let ticket = done.ticket;
        let purpose = self.in_flight.remove(&ticket);
        if let Some(Purpose::Group { length, .. }) = purpose {
            self.scheduler.device.on_group_done(length);
        }
        match purpose {
            None if (self.relaxed.as_mut()).is_some_and(|it| it.buffer.completed(&done)) => return,
            None => {
                let left = self.files.completed(now, done);
                assert!(left.is_none(), "an operation ended that was never begun");
            }
            Some(purpose) => match done.result {
                // A failed flush may have dropped data that a later successful one does not
                // restore, so ignore all completions after a failure.
                Ok(_) if self.failure.is_some() => {}
                Ok(output) => self.on_write_done(now.ticks, ticket, purpose, output),
                Err(error) => self.fail(error),
            },
        }
        if self.is_all_written() {
            self.idle_since = now.ticks;
        }
    }

    fn on_write_done(&mut self, now: Ticks, ticket: Ticket, purpose: Purpose, output: DiskOutput) {
        let count = match output {
            DiskOutput::Written(count) => count,
            DiskOutput::Flushed
            | DiskOutput::Read(_)
            | DiskOutput::Prepared { .. }
            | DiskOutput::Removed
            | DiskOutput::Space(_) => ByteCount(0),
        };
        match purpose {
            Purpose::Group {
                sequence,
                file,
                at,
                length,
                began,
                durable,
            } => {
                if let Some(times) = &mut self.flush_times {
                    times.on_written(now.since(began), durable);
                }
                self.speed.on_done(length, began, now);
                if length.as_usize() <= PACED_BYTES_MAX {
                    self.pacer.on_written(began, now, durable);
                    self.scheduler.device.on_small_write(began, now);
                }
                if count == length {
                    self.appender.wrote(sequence);
                } else {
                    self.fail(short_write(file, at));
                }
            }
            Purpose::Flush { began } => {
                if let Some(times) = &mut self.flush_times {
                    times.on_flushed(now.since(began));
                }
                self.speed.on_done(ByteCount(0), began, now);
                self.appender.flushed_by(ticket);
            }
            Purpose::Superblock { version } if count.0 == UNIT as u64 => {
                self.version = version;
                self.on_superblock_written();
            }
            Purpose::Superblock { .. } => {
                self.fail(short_write(SUPERBLOCK_FILE, self.superblock.at()))
            }
            Purpose::Footer { length } => {
                if let Some(file) = self.footers.ended(&mut self.catalog, count == length) {
                    self.fail(short_write(file, Position(0)));
                }
            }
        }
    }

    fn on_superblock_written(&mut self) {
        self.superblock_in_flight = false;
        self.closed = self.superblock.clean;
        if let Round::Superblock { replay_from } = self.checkpoints.round {
            self.checkpoints.ended(replay_from);
            self.catalog.sweep_due = true;
        }
    }

    fn fail(&mut self, error: DiskError) {
        thalweg_base::error!(
            ?error,
            "the journal's device failed; nothing more is written to it"
        );
        self.failure.get_or_insert(error);
    }
}

fn short_write(file: FileId, at: Position) -> DiskError {
    DiskError {
        call: "write (ended short)",
        file,
        at,
        errno: 0,
    }
}
