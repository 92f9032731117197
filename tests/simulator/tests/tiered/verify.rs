//! The checks of a healthy cluster without clients: its whole log, and what its bucket holds.

use super::disks;
use super::ledger::{Ledger, Retention};
use super::run::{PARTITIONS, Run};
use super::world::{EARLIEST, EARLIEST_LOCAL, LATEST, World};
use simulator::cluster::transactions;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::store::STORE_TIMEOUT;
use thalweg_tier::Object;
use thalweg_wire::ErrorCode;

/// A hung request ends after a minute, and a leader then lists again within about as long.
const TRUTH_NOTICED_WITHIN: Span = Span::seconds(130);

impl Run {
    pub fn verify(&mut self) {
        self.log_event("the log is checked");
        if self.random.one_in(2) {
            self.world.restart();
        }
        self.world
            .until("the cluster is healthy", World::is_healthy);
        if self.clients.iter().any(|it| it.ledger.has_met_lies) {
            self.world.cluster.advance(TRUTH_NOTICED_WITHIN);
        }
        for clients in &mut self.clients {
            clients.ledger.has_met_lies = false;
            verify_partition(&mut self.world, &mut clients.ledger, &mut self.random);
        }
        self.verify_transactions();
        assert!(!self.world.reports("remote_conflict"), "a false conflict");
        let cluster = &mut self.world.cluster;
        self.has_lost_copy &= (0..cluster.nodes).any(|node| {
            cluster.metric_of(node, "thalweg_damaged_ranges") > 0 || cluster.shards(node).len() > 1
        });
    }

    /// Asserts that each transaction is visible in all partitions or in none.
    fn verify_transactions(&self) {
        let visible = self.clients[PARTITIONS as usize..].iter().map(|clients| {
            let committed = clients.ledger.entries.values().filter(|it| !it.is_aborted);
            Vec::from_iter(committed.map(|it| it.value.clone()))
        });
        let visible = Vec::from_iter(visible);
        let is_atomic = visible.iter().all(|it| *it == visible[0]);
        assert!(is_atomic, "torn transaction: {visible:?}");
        for number in self.transactor.with_outcome(true) {
            let value = number.to_string().into();
            assert!(
                visible[0].contains(&value),
                "{number} is committed, but missing"
            );
        }
    }

    /// Asserts that all records move, and that the objects of deleted records disappear.
    pub fn verify_bucket(&mut self) {
        self.log_event("the bucket is checked");
        let world = &mut self.world;
        // A request that has timed out may still create an object, which the next leader finds.
        world.cluster.advance(STORE_TIMEOUT);
        world.restart();
        for clients in &mut self.clients {
            let place = clients.ledger.place;
            world.until_moved(place);
            world.until("deleted objects disappear", |world| {
                let start = world.offset(place, EARLIEST);
                // No marker proves the deletion of an object that outranks them all.
                let markers = world
                    .objects(place)
                    .into_iter()
                    .filter_map(|it| match it.1 {
                        Object::Marker(marker) if marker.end.0 >= start => Some(marker.rank),
                        _ => None,
                    });
                let rank = markers.max().unwrap_or_default();
                (world.data_objects(place).iter()).all(|it| it.1.end.0 > start || it.1.rank > rank)
            });
            verify_partition(world, &mut clients.ledger, &mut self.random);
        }
        assert_eq!(world.metric("thalweg_remote_missing_ranges"), 0);
    }

    /// Asserts that a disk stays above its mark only with little left to delete, and that the
    /// replicas agree.
    pub fn verify_disks(&mut self) {
        let world = &mut self.world;
        world.cluster.advance(Span::seconds(15));
        for clients in &mut self.clients {
            verify_partition(world, &mut clients.ledger, &mut self.random);
        }
        // With a fourth node, the held one may have no replica.
        let nodes = world.cluster.nodes;
        if nodes < 4 && (0..nodes).any(|node| disks::has_nothing_to_delete(world, node)) {
            for ledger in self
                .clients
                .iter()
                .take(PARTITIONS as usize)
                .map(|it| &it.ledger)
            {
                let kept = ledger.entries.range(world.offset(ledger.place, EARLIEST)..);
                let kept: usize = kept.map(|it| it.1.value.len()).sum();
                assert!(
                    kept < 2 * (256 << 10),
                    "{kept} bytes stay, in over two segments"
                );
            }
        }
        if world.cluster.nodes > 1 {
            world.cluster.check_replicas();
        }
    }

    /// Asserts that acknowledged deletions hold, although a new leader lists none of their markers.
    pub fn verify_starts_without_objects(&mut self) {
        self.world.hide(|_| true);
        self.world.restart();
        for ledger in self.clients.iter().map(|it| &it.ledger) {
            let start = self.world.offset(ledger.place, EARLIEST);
            ledger.check_deleted(start, ledger.deleted_end);
        }
    }

    /// Deletes or damages the objects of one offset. That must be reported, and harm no others.
    pub fn verify_loss_of_an_object(&mut self) {
        let (world, place) = (&mut self.world, (transactions::TOPIC, 0));
        let end = world.offset(place, EARLIEST_LOCAL);
        let offset = self.random.below(end.cast_unsigned()).cast_signed();
        let (is_deleted, mut lost) = (self.random.one_in(2), offset..offset);
        for (key, object) in world.data_objects(place) {
            if (object.first.0..object.end.0).contains(&offset) {
                lost = lost.start.min(object.first.0)..lost.end.max(object.end.0.min(end));
                let mut bytes = world.bucket.objects().remove(&key).unwrap().to_vec();
                bytes.reverse();
                (world.bucket.objects()).extend((!is_deleted).then(|| (key, bytes.into())));
            }
        }
        world.restart();
        let code = world.fetch(place, offset).error_code;
        assert_eq!(code, ErrorCode::CorruptMessage.code(), "{offset} is lost");
        assert_eq!(world.offset(place, EARLIEST), 0);
        world.read(place, lost.end);
        if lost.start > 0 {
            assert_eq!(world.fetch(place, 0).error_code, 0, "{lost:?} is lost");
        }
    }
}

/// Reads the whole partition, and compares it and some searches with the ledger.
fn verify_partition(world: &mut World, ledger: &mut Ledger, random: &mut Random) {
    let place = ledger.place;
    world.until("the high watermark is known", |it| {
        it.offset(place, LATEST) >= ledger.end()
    });
    if std::mem::take(&mut ledger.is_being_tiered) {
        world.delete_records(place, ledger.requested_start);
    }
    let (mut start, end) = (world.offset(place, EARLIEST), world.offset(place, LATEST));
    ledger.check_deleted(start, ledger.acked_start.max(ledger.deleted_end));
    let mut offset = start;
    let deadline = world.cluster.net.now() + Span::seconds(300);
    while offset < end {
        assert!(
            world.cluster.net.now() < deadline,
            "{place:?} stays at {offset}"
        );
        let data = world.fetch(place, offset);
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            start = world.offset(place, EARLIEST);
            assert!(start > offset, "{place:?}: {offset} is out of range");
            offset = start;
            continue;
        }
        assert_eq!(data.error_code, 0, "{place:?}: {offset} is unreadable");
        offset = ledger.observe_fetch(&data, offset, world.now_ms());
    }
    ledger.check_start(start, world.now_ms());
    if let Retention::Bytes(limit) = ledger.retention {
        let kept: usize = ledger
            .entries
            .range(start..)
            .map(|it| it.1.value.len())
            .sum();
        // The limit counts the headers of batches and the footers of objects too.
        let is_expired = start > ledger.requested_start.max(ledger.abandoned_start);
        assert!(
            !is_expired || kept >= limit * 3 / 4,
            "{place:?} keeps only {kept} bytes"
        );
    }
    let times = Vec::from_iter(ledger.entries.range(start..).map(|it| it.1.time));
    for _ in 0..times.len().min(5) {
        let time = times[random.below(times.len() as u64) as usize];
        let (found, start) = (world.search(place, time), world.offset(place, EARLIEST));
        match found.0 {
            -1 => assert!(
                ledger.entries.range(start..).all(|it| it.1.time < time),
                "{place:?}: a search for {time} finds nothing"
            ),
            _ => ledger.check_search(time, found, start),
        }
    }
}
