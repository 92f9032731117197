//! The mirror append in a cluster: commit, failover and catch-up.

use bytes::Bytes;

use super::scripted::TOPIC;
use super::{Cluster, NODES, Reply};
use simulator::broker::configs::{self, SET, edit_of};
use simulator::broker::{create_topic_request, fetch_of, produce_of};
use simulator::clients::copied::*;
use simulator::clients::fetched::{self, Offsets};
use thalweg_base::Span;
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorAppend};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const FAR: i64 = 1_000_000_000_000;

fn start(seed: u64, configs: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::formed(seed);
    let request = create_topic_request(TOPIC, 1, &[configs, &[MIRRORING]].concat());
    assert_eq!(cluster.call(0, &request, 7).topics[0].error_code, 0);
    cluster.until_healthy();
    cluster
}

/// Waits for a leader that a majority of the nodes names.
fn leader(cluster: &mut Cluster) -> usize {
    let mut found = None;
    cluster.until("the partition has a leader", |cluster| {
        let named = Vec::from_iter((0..NODES).map(|node| cluster.leader(node, TOPIC, 0)));
        let votes = |node| named.iter().filter(|it| **it == Some(node)).count();
        found = (0..NODES).find(|node| named[*node] == Some(*node) && votes(*node) >= 2);
        found.is_some()
    });
    found.expect("it has one")
}

/// Sends an append until it succeeds or finds another end.
fn mirror(cluster: &mut Cluster, append: MirrorAppend, batches: &[Bytes]) -> (i16, i64) {
    let (request, mut found) = (append_of(TOPIC, append, batches), (-1, -1));
    cluster.until("the append is answered", |cluster| {
        let node = leader(cluster);
        found = outcome(&cluster.call(node, &request, 9));
        found.0 <= OFFSET_OUT_OF_RANGE
    });
    found
}

fn set_state(cluster: &mut Cluster, state: &str) -> (i16, String) {
    let request = edit_of(configs::TOPIC, TOPIC, &[(MIRROR_STATE, SET, Some(state))]);
    let node = leader(cluster);
    let result = cluster.call(node, &request, 1).responses.remove(0);
    let message = result.error_message.unwrap_or_default();
    (result.error_code, message.to_string())
}

/// Returns the offsets that a `read_committed` consumer gets, once the leader has any.
fn read_committed(cluster: &mut Cluster, from: i64) -> Vec<i64> {
    let request = fetch_of(&[(TOPIC, 0, from)], 0, 0).with_isolation_level(1);
    let mut offsets = Vec::new();
    cluster.until("records are read", |cluster| {
        let node = leader(cluster);
        let data = &cluster.call(node, &request, 11).responses[0].partitions[0];
        let records = fetched::read(data, from, Offsets::WithGaps)
            .unwrap()
            .records;
        let visible = records
            .iter()
            .filter(|it| !it.is_aborted && it.offset >= from);
        offsets = visible.map(|it| it.offset).collect();
        data.high_watermark >= 0
    });
    offsets
}

/// Returns the log start, the log end and the number of producers after a power cut of the node.
fn stored(cluster: &mut Cluster, node: usize) -> (i64, i64, usize) {
    let place = cluster.place(TOPIC, 0);
    let facts = cluster.with_journal_of(node, place.shard, |journal, _, partitions| {
        partitions.facts(journal, place.stream)
    });
    facts.map_or((0, 0, 0), |it| (it.log_start.0, it.end.0, it.producers))
}

/// Returns batches from `first` on, of which offsets 0, 10 and 12 are readable and 20 is open.
fn sample(first: i64) -> [Bytes; 7] {
    [
        idempotent(first, 0, "a"),
        transactional(first + 1, 1, "aborted"),
        thinned(&plain(first + 10, &["b"]), 1),
        transactional(first + 12, 2, "c"),
        marker(first + 13, 1, false),
        marker(first + 14, 2, true),
        transactional(first + 20, 2, "open"),
    ]
}

#[test]
fn every_replica_has_flushed_the_batches_and_the_log_start_at_the_acknowledgement() {
    let mut cluster = start(1, &[]);
    let steps: [(_, &[Bytes], _); 3] = [
        ((0, FAR + 1), &[plain(FAR, &["a", "b"])], FAR + 2),
        ((FAR + 2, FAR + 2), &sample(FAR + 2), FAR + 23),
        ((FAR + 23, 2 * FAR), &[], 2 * FAR),
    ];

    for ((expected_end, log_start), batches, end) in steps {
        let append = MirrorAppend::new(expected_end, log_start);
        assert_eq!(mirror(&mut cluster, append, batches), (0, end));

        for node in 0..NODES {
            assert_eq!(stored(&mut cluster, node), (log_start, end, 0), "{node}");
        }
    }
    assert!(cluster.is_healthy());
    cluster.check_replicas();
}

#[test]
fn each_new_leader_has_the_copied_transactions_and_no_copied_producer() {
    let mut cluster = start(2, &[]);
    mirror(&mut cluster, MirrorAppend::new(0, -1), &sample(0));

    for has_power in [true, false] {
        let node = leader(&mut cluster);
        match has_power {
            true => cluster.kill(node),
            false => cluster.cut_power(node),
        }
        assert_eq!(read_committed(&mut cluster, 0), [0, 10, 12]);
        let retried = mirror(&mut cluster, MirrorAppend::new(0, -1), &sample(0));
        assert_eq!(retried, (OFFSET_OUT_OF_RANGE, 21));
        cluster.net.heal();
        cluster.boot(node);
        cluster.until_healthy();
    }
    assert_eq!(set_state(&mut cluster, "read-only").0, 0);
    assert_eq!(mirror(&mut cluster, MirrorAppend::close(21), &[]), (0, 22));
    assert_eq!(set_state(&mut cluster, "none").0, 0);

    let (node, batch) = (leader(&mut cluster), idempotent(0, 0, "local"));
    let produced = cluster.call(node, &produce_of(TOPIC, 0, -1, batch), 9);
    assert_eq!(outcome(&produced), (0, 22));
    assert_eq!(read_committed(&mut cluster, 0), [0, 10, 12, 22]);
    cluster.check_replicas();
}

#[test]
fn a_follower_catches_up_over_gaps_and_a_jump_of_the_log_start() {
    for (is_wiped, log_start) in [(false, -1), (false, FAR), (true, -1), (true, FAR - 5)] {
        let mut cluster = start(3, &[]);
        mirror(&mut cluster, MirrorAppend::new(0, -1), &sample(0));
        let follower = (leader(&mut cluster) + 1) % NODES;
        cluster.kill(follower);
        if is_wiped {
            cluster.wipe(follower);
        }

        mirror(&mut cluster, MirrorAppend::new(21, log_start), &sample(FAR));
        cluster.boot(follower);
        cluster.until_healthy();

        let expected = (log_start.max(0), FAR + 21, 0);
        assert_eq!(stored(&mut cluster, follower), expected);
        cluster.check_replicas();
    }
}

#[test]
fn a_cut_off_leader_confirms_no_end_and_its_jump_is_undone() {
    for log_start in [-1, FAR] {
        let mut cluster = start(4, &[]);
        mirror(&mut cluster, MirrorAppend::new(0, -1), &sample(0));
        let old = leader(&mut cluster);

        cluster.isolate(old);
        let request = append_of(TOPIC, MirrorAppend::new(21, log_start), &[]);
        let (code, _) = outcome(&cluster.call(old, &request, 9));
        cluster.until("another node leads", |cluster| leader(cluster) != old);
        let next = [plain(21, &["d"])];
        let continued = mirror(&mut cluster, MirrorAppend::new(21, 21), &next);
        cluster.net.heal();
        cluster.until_healthy();

        assert!(code > OFFSET_OUT_OF_RANGE, "{code}");
        assert_eq!(continued, (0, 22));
        assert_eq!(stored(&mut cluster, old), (21, 22, 0));
        cluster.check_replicas();
    }
}

#[test]
fn an_empty_append_waits_for_the_commit_of_the_end_that_it_expects() {
    let mut cluster = start(5, &[]);
    let node = leader(&mut cluster);
    let follower = (node + 1) % NODES;
    cluster.net.cut(node, follower);
    let first = append_of(TOPIC, MirrorAppend::new(0, -1), &[plain(0, &["a"])]);
    cluster.send_request(node, &first, 9);
    cluster.advance(Span::millis(20));

    let empty = append_of(TOPIC, MirrorAppend::new(1, -1), &[]);
    let sent = cluster.send_request(node, &empty, 9).expect("it is up");
    cluster.advance(Span::millis(100));

    let reply = cluster.reply::<ProduceRequest>(sent);
    assert!(matches!(reply, Reply::Pending));
    cluster.net.heal();
    assert_eq!(mirror(&mut cluster, MirrorAppend::new(1, -1), &[]), (0, 1));
}

#[test]
fn gaps_of_the_source_do_not_count_as_tombstones_that_a_replica_may_have_missed() {
    let mut cluster = start(6, &[("cleanup.policy", "compact")]);

    mirror(&mut cluster, MirrorAppend::new(0, -1), &sample(5));

    let place = cluster.place(TOPIC, 0);
    for node in 0..NODES {
        let owner = cluster.owner_of(node, place).unwrap().parts().replicas;
        let forgotten = owner.partitions.forgotten(&owner.journal, place.stream);
        assert_eq!(forgotten.0, 0, "{node}");
    }
}
