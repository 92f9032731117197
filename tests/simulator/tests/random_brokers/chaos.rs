//! Injects faults into the process, its machine and its clients, and restarts the process.

use thalweg_base::{ShardId, Span};
use thalweg_runtime::sim::SocketId;

use super::damage::Anomaly;
use super::run::{DAMAGE, Hide, RESTART, Run};
use super::swarm::Chaos;

/// The time within which a working device flushes an acknowledged relaxed record: the one-second
/// limit, plus a process pause and a slow flush.
const RELAXED_FLUSHED_WITHIN: Span = Span::seconds(5);

/// The number of bits flipped without informing the checker. Most hit bytes that no client reads.
const HIDDEN_BIT_FLIPS: u64 = 40;

impl Run {
    pub(super) fn sockets(&self) -> Vec<SocketId> {
        let producers = self.producers.iter().filter_map(|p| p.conn.socket);
        let readers = self.readers.iter().filter_map(|r| r.conn.socket);
        producers.chain(readers).collect()
    }

    fn all_sockets(&self) -> Vec<SocketId> {
        let mut sockets = self.sockets();
        sockets.extend(self.admin.conn.socket);
        sockets
    }

    fn some_socket(&mut self) -> Option<SocketId> {
        let sockets = self.sockets();
        let pick = self.random.below(sockets.len().max(1) as u64) as usize;
        sockets.get(pick).copied()
    }

    /// Marks all connections as disturbed, because in-flight responses may be lost.
    pub(super) fn disturb_all(&mut self) {
        for socket in self.all_sockets() {
            self.disturb(socket);
        }
    }

    /// Marks a connection as disturbed, so that a missing response on it is not a violation.
    fn disturb(&mut self, socket: SocketId) {
        self.admin.conn.disturbed |= self.admin.conn.socket == Some(socket);
        for producer in &mut self.producers {
            producer.conn.disturbed |= producer.conn.socket == Some(socket);
        }
        for reader in &mut self.readers {
            reader.conn.disturbed |= reader.conn.socket == Some(socket);
        }
    }

    /// Pauses the process and extends the clients' response deadlines.
    fn pause(&mut self, span: Span) {
        self.world.pause(span);
        let until = self.world.now() + span;
        self.admin.conn.wait_until(until);
        for producer in &mut self.producers {
            producer.conn.wait_until(until);
        }
        for reader in &mut self.readers {
            reader.conn.wait_until(until);
        }
    }

    pub(super) fn inject(&mut self, chaos: Chaos) {
        if self.healed {
            return;
        }
        match chaos {
            Chaos::Kill => self.crash(false),
            Chaos::PowerCut => self.crash(true),
            Chaos::Stop if self.world.is_up() && !self.stopping => {
                self.stopping = true;
                self.disturb_all();
                self.world.stop();
            }
            Chaos::Stop => {}
            Chaos::Pause(span) => self.pause(span),
            Chaos::ClockJump(milliseconds) => self.world.jump_wall_clock(milliseconds),
            Chaos::Stall => {
                if let Some(socket) = self.some_socket() {
                    let stalled = !self.random.one_in(3);
                    self.disturb(socket);
                    self.world.stall(socket, stalled);
                    self.readable(socket);
                }
            }
            Chaos::Reset => {
                if let Some(socket) = self.some_socket() {
                    self.history.tally.hit("client: reset");
                    self.world.reset(socket);
                    self.closed(socket);
                }
            }
            Chaos::HalfClose => {
                if let Some(socket) = self.some_socket() {
                    self.disturb(socket);
                    self.world.finish_sending(socket);
                }
            }
            Chaos::Damage { .. } => {
                self.silent = true;
                let later = self.world.now() + Span::millis(1_500);
                self.world.at(later, DAMAGE);
            }
        }
    }

    /// Damages a random shard's disk and kills the process. Everything is flushed and sealed by
    /// now, so the damage cannot look like a torn tail.
    pub(super) fn damage_disk(&mut self) {
        self.silent = false;
        if self.healed || !self.world.is_up() {
            return;
        }
        let shard = ShardId(self.random.below(u64::from(self.swarm.shards)) as u16);
        let bad_sector = self.random.one_in(2);
        let disk = self.world.disk(shard);
        let location = if bad_sector { disk.spoil() } else { disk.rot() };
        if location.is_some() {
            self.add_hidden_damage(shard);
        }
        self.crash(false);
    }

    /// Adds damage that the checker does not know about, if the test requests it.
    fn add_hidden_damage(&mut self, seen: ShardId) {
        // Try shard 0 last, because it also stores the metadata.
        let mut shards = (0..self.swarm.shards).rev().map(ShardId);
        let shard = match self.hide {
            None => None,
            Some(Hide::OnTheSameShard) => Some(seen),
            Some(Hide::OnAHealthyShard) => {
                shards.find(|shard| !self.world.disk(*shard).is_corrupted())
            }
        };
        let Some(shard) = shard else { return };
        let disk = self.world.disk(shard);
        for _ in 0..HIDDEN_BIT_FLIPS {
            let number = disk.corruptions().len();
            if disk.rot().is_some() {
                self.hidden.push((shard, number));
            }
        }
    }

    fn crash(&mut self, power: bool) {
        if !self.world.is_up() {
            return;
        }
        self.stopping = false;
        self.crash_now(power);
        self.restart_soon();
    }

    pub(super) fn crash_now(&mut self, power: bool) {
        self.disturb_all();
        self.update_damage();
        self.world.crash(power);
        self.damage.crashed(&mut self.world);
        // A failed flush loses unflushed data, as a power cut does.
        if power || self.swarm.disk.flush_error > 0 {
            self.excuse_relaxed();
        }
    }

    /// Allows relaxed topics to have lost recently acknowledged records, as after a power cut.
    fn excuse_relaxed(&mut self) {
        for socket in self.all_sockets() {
            self.closed(socket);
        }
        let fails = self.swarm.disk.is_fatal();
        let within = (!fails).then_some(RELAXED_FLUSHED_WITHIN);
        self.history.excuse_relaxed(self.world.now(), within);
        for reader in &mut self.readers {
            reader.forget_relaxed(&self.history);
        }
    }

    fn restart_soon(&mut self) {
        let wait = Span::millis(1 + self.random.below(800));
        self.world.at(self.world.now() + wait, RESTART);
    }

    pub(super) fn stopped(&mut self, code: u8) {
        let wanted = std::mem::take(&mut self.stopping);
        self.disturb_all();
        self.update_damage();
        self.damage.crashed(&mut self.world);
        match code {
            0 if wanted => self.history.tally.hit("process: clean stop"),
            74 => {
                self.history.tally.hit("process: ended with 74");
                if self.damage.explains(Anomaly::Metadata) {
                    let what = "the process ends: the metadata may lack topics that have records";
                    self.history
                        .report_anomaly(Anomaly::Metadata, what.to_owned());
                }
                if self.swarm.disk.flush_error > 0 {
                    self.excuse_relaxed();
                }
            }
            _ => self
                .history
                .violate(format!("the process ended with {code}")),
        }
        self.restart_soon();
    }
}
