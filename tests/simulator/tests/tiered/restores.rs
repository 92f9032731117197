//! Backups of a run's disks, which return beside the same bucket: on trial, and for good.

use super::run::Run;
use super::world::{LATEST, TOPIC, World, delete_records_of};
use simulator::cluster::transactions::Transactor;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::sim::SimDisk;
use thalweg_runtime::store::STORE_TIMEOUT;
use thalweg_wire::abandon::Abandoned;

/// The disks of all nodes at one moment.
#[derive(Clone)]
pub struct Disks {
    disks: Vec<Vec<SimDisk>>,
    wiped: Vec<u64>,
}

pub struct Backup {
    disks: Disks,
    /// The log end offset of each partition.
    ends: Vec<i64>,
}

impl World {
    pub fn copy_disks(&mut self) -> Disks {
        let cluster = &mut self.cluster;
        Disks {
            disks: Vec::from_iter((0..cluster.nodes).map(|it| cluster.snapshot_disks(it))),
            wiped: cluster.wiped.clone(),
        }
    }

    /// Kills all nodes, and puts other disks into them. Returns the disks that they had.
    pub fn exchange_disks(&mut self, other: Disks) -> Disks {
        (0..self.cluster.nodes).for_each(|node| self.cluster.kill(node));
        // A restore takes longer than a request to the store.
        self.cluster.advance(Span(2 * STORE_TIMEOUT.0));
        let before = self.copy_disks();
        for (node, disks) in other.disks.into_iter().enumerate() {
            let current = self.cluster.net.world(node).disks();
            current.zip(disks).for_each(|(disk, old)| *disk = old);
        }
        self.cluster.wiped = other.wiped;
        before
    }

    /// Starts a declared restore on the same bucket, does in it all that would write there, and
    /// returns to the original.
    pub fn try_restore(&mut self, backup: Disks) {
        let original = self.exchange_disks(backup);
        let objects = self.bucket.objects().clone();
        self.is_restored = true;
        self.settle();
        self.write((TOPIC, 0), 40);
        let leader = self.leader((TOPIC, 0)).expect("it has taken records");
        (self.cluster).send_request(leader, &delete_records_of((TOPIC, 0), -1), 2);
        self.cluster.advance(Span::seconds(15));
        self.delete_topic(TOPIC);
        self.cluster.advance(Span::seconds(15));
        self.is_restored = false;
        self.exchange_disks(original);
        assert!(
            *self.bucket.objects() == objects,
            "a restored copy has changed the bucket"
        );
        self.settle();
    }
}

impl Run {
    /// Lets the clients work without faults, and then copies all disks.
    pub fn back_up(&mut self) -> Backup {
        self.clear_faults();
        for step in 0.. {
            self.step();
            if step > 500 && self.transactor.is_idle() {
                break;
            }
        }
        self.disconnect();
        self.verify();
        let ends = self.clients.iter();
        let ends = Vec::from_iter(ends.map(|it| self.world.offset(it.ledger.place, LATEST)));
        self.log_event(&format!("the disks are backed up at {ends:?}"));
        let disks = self.world.copy_disks();
        Backup { disks, ends }
    }

    /// Puts the disks back, but not the bucket. Unless that is a trial, the offsets since the
    /// backup are used again.
    pub fn restore(&mut self, backup: Backup) {
        let mut counts = backup.disks.disks.iter().enumerate();
        if counts.any(|(node, disks)| self.world.cluster.shards(node).len() != disks.len()) {
            return;
        }
        if self.world.capacities.is_empty() && self.random.one_in(3) {
            self.log_event("a copy is restored on trial");
            self.world.try_restore(backup.disks);
            return self.disconnect();
        }
        self.world.exchange_disks(backup.disks);
        let now_ms = self.world.now_ms();
        for (clients, end) in self.clients.iter_mut().zip(backup.ends) {
            let ledger = &mut clients.ledger;
            ledger.abandoned_start = ledger.start_max(now_ms).min(end);
            ledger.entries.retain(|offset, _| *offset < end);
            ledger.requested_start = ledger.requested_start.min(ledger.end());
            (ledger.acked_start, ledger.deleted_end) = (0, 0);
        }
        self.transactor = Transactor::new(Random::with_seed(self.random.next_u64()), false);
        self.log_event("the disks are restored");
        self.world.settle();
        for place in self.clients.iter().map(|it| it.ledger.place) {
            self.world.abandon(place, Abandoned::Conflicting);
        }
        self.disconnect();
    }
}
