//! What is written next, and what follows from its end.

use crate::base::limits::JOURNAL_SEAL_WAIT;
use crate::base::{ByteCount, Now, Position, Ticks, is_planted};
use crate::journal::entry::Sequence;
use crate::journal::format::group::UNIT;
use crate::journal::format::superblock::SUPERBLOCK_FILE;
use crate::journal::tickets::Tickets;
use crate::runtime::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};

use super::checkpoint::Round;
use super::pacer::PACED_BYTES_MAX;
use super::writer::{Purpose, Writer};

impl Writer {
    fn begin(&mut self, purpose: Purpose, tickets: &mut Tickets) -> Ticket {
        let ticket = tickets.draw();
        self.under_way.insert(ticket, purpose);
        ticket
    }

    /// Hands write groups to the device while it is free for one: those that wait, then the open
    /// one.
    pub fn write_groups(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        while self.appender.in_flight() < self.groups_in_flight {
            let full = self.appender.unflushed.is_full();
            if full || (!self.appender.has_queued() && !self.seal_if_due(now)) {
                break;
            }
            if self.files.is_reached_by_zeroes(self.appender.tail()) || self.awaits_version() {
                break;
            }
            let durable = self.writes_durable;
            let Some((group, durable)) = self.appender.begin_write(now.ticks, durable) else {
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
            };
            self.pacer.on_write(now.ticks, self.counts.entries);
            let ticket = self.begin(purpose, tickets);
            disk.push(DiskOp::Write {
                ticket,
                file,
                at,
                data,
                durable,
            });
        }
    }

    /// Seals the open group if it has rows that are due, or if nothing was to write for a while.
    fn seal_if_due(&mut self, now: Now) -> bool {
        if self.appender.is_empty() {
            let due = self.unsealed && (self.is_idle(now) || self.closing);
            if !due || !self.is_drained() {
                return false;
            }
            if !self.appender.has_unit() {
                // No room, so no group can follow here; the superblock makes the claim at a stop.
                self.unsealed = false;
                return false;
            }
        } else if self.paced_until() > Some(now.ticks) || self.lingers(now.ticks) {
            return false;
        }
        self.seal_group();
        true
    }

    /// Returns the earliest time for the open group, if the pacer applies to it.
    #[inline]
    pub(super) fn paced_until(&self) -> Option<Ticks> {
        self.pacer.rate()?;
        let is_small = self.has_open_rows() && self.appender.open_bytes() <= PACED_BYTES_MAX;
        let applies = is_small && !self.closing && !is_planted("flushes are not paced");
        applies.then(|| self.pacer.next_write())
    }

    /// One flush for every file with groups that were written without one, if it is due: relaxed
    /// ones, and those behind them. What `write_groups` writes durably needs none.
    pub fn flush_written(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let unflushed = &self.appender.unflushed;
        let due = unflushed.is_due(now.ticks, self.appender.tail().segment);
        if !due && !self.closing && !self.is_idle(now) {
            return;
        }
        while let Some((ticket, file)) = self.appender.unflushed.next_flush(|| tickets.draw()) {
            self.under_way.insert(ticket, Purpose::Flush);
            self.counts.flushes += 1;
            disk.push(DiskOp::Flush { ticket, file });
        }
    }

    /// True if no group has come for a while.
    fn is_idle(&self, now: Now) -> bool {
        self.is_still() && now.ticks >= self.idle_since + JOURNAL_SEAL_WAIT
    }

    /// Takes the footer of the oldest sealed segment that lacks one a slice further.
    pub fn write_footer(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        if self.footers.under_way || self.files.is_reached_by_zeroes(self.appender.tail()) {
            return;
        }
        let unflushed = self.appender.unflushed_from();
        let Some(writer) = self.footers.next(&self.book, &self.settings, unflushed) else {
            return;
        };
        let length = ByteCount(writer.next_bytes());
        let ticket = tickets.draw();
        disk.push(writer.next(&self.book, &self.pool, ticket));
        self.footers.under_way = true;
        self.under_way.insert(ticket, Purpose::Footer { length });
    }

    /// The superblock's next generation: when a table of segments is durable, at a clean stop, or
    /// when groups have a new version.
    pub fn write_superblock(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        if self.superblock_under_way {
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
        } else if !self.awaits_version() {
            return;
        }
        self.superblock.flushed = flushed;
        self.superblock.generation += 1;
        self.superblock_under_way = true;
        let mut block = self.pool.take(ByteCount(UNIT as u64));
        self.superblock.write(block.spare());
        block.advance(UNIT);
        let version = self.superblock.version;
        let ticket = self.begin(Purpose::Superblock { version }, tickets);
        disk.push(DiskOp::Write {
            ticket,
            file: SUPERBLOCK_FILE,
            at: self.superblock.at(),
            data: block.freeze(),
            durable: true,
        });
    }

    /// Zeroes ahead of the tail, while the device has little else to do.
    pub fn write_zeroes(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let tail = self.appender.tail();
        if self.closing || !self.files.may_owe_zeroes(tail) || self.is_only_buffering() {
            return;
        }
        let beside = (!self.is_still()).then(|| self.appender.largest_group());
        self.files
            .write_zeroes(tail, beside, &self.pool, tickets, disk);
    }

    /// Takes the end of an operation that is not a read.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        let ticket = done.ticket;
        match self.under_way.remove(&ticket) {
            None if (self.relaxed.as_mut()).is_some_and(|it| it.buffer.completed(&done)) => return,
            None => {
                let left = self.files.completed(now, done);
                assert!(left.is_none(), "an operation ended that was never begun");
            }
            Some(purpose) => match done.result {
                // What a failed flush was to make stable may be gone, and another one that ends
                // well behind it did not bring it back: after a failure nothing counts any more.
                Ok(_) if self.failure.is_some() => {}
                Ok(output) => self.write_ended(now.ticks, ticket, purpose, output),
                Err(error) => self.fail(error),
            },
        }
        if self.is_still() {
            self.idle_since = now.ticks;
        }
    }

    fn write_ended(&mut self, now: Ticks, ticket: Ticket, purpose: Purpose, output: DiskOutput) {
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
            } => {
                if length.as_usize() <= PACED_BYTES_MAX {
                    self.pacer.on_written(began, now);
                }
                self.group_ended(sequence, (file, at), count == length);
            }
            Purpose::Flush => self.appender.flushed_by(ticket),
            Purpose::Superblock { version } if count.0 == UNIT as u64 => {
                self.version = version;
                self.superblock_ended();
            }
            Purpose::Superblock { .. } => {
                self.fail(short_write(SUPERBLOCK_FILE, self.superblock.at()))
            }
            Purpose::Footer { length } => {
                if let Some(file) = self.footers.ended(&mut self.book, count == length) {
                    self.fail(short_write(file, Position(0)));
                }
            }
        }
    }

    fn group_ended(&mut self, sequence: Sequence, place: (FileId, Position), whole: bool) {
        if whole {
            self.appender.wrote(sequence);
        } else {
            self.fail(short_write(place.0, place.1));
        }
    }

    fn superblock_ended(&mut self) {
        self.superblock_under_way = false;
        self.closed = self.superblock.clean;
        if let Round::Superblock { replay_from } = self.checkpoints.round {
            self.checkpoints.ended(replay_from);
            self.book.sweep_due = true;
        }
    }

    fn fail(&mut self, error: DiskError) {
        tracing::error!(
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
