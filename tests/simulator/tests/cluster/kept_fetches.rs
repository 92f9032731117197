//! Compares kept fetches with the plain path while leaders change. The broker's tests of the same
//! name cover ACLs and topics.

use super::Cluster;
use simulator::broker::{LEADER_ONLY_FETCH, batch_of, fetch_of, produce_of};
use simulator::cluster::{ClientSocket, Reply};
use thalweg_base::Span;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_wire::messages::{FetchRequest, FetchResponse};

const PARTITIONS: usize = 6;

fn fetch_on(cluster: &mut Cluster, socket: ClientSocket, request: &FetchRequest) -> FetchResponse {
    let sent = cluster.send_on(socket, request, LEADER_ONLY_FETCH);
    let mut found = None;
    cluster.until("the fetch is answered", |cluster| {
        if let Reply::Received(response) = cluster.reply::<FetchRequest>(sent) {
            found = Some(response);
        }
        found.is_some()
    });
    found.expect("a response")
}

#[test]
fn a_kept_fetch_answers_as_the_plain_path_does_while_leaders_change() {
    let mut random = Random::for_fuzz("kept fetches");
    let mut cluster = Cluster::formed(random.next_u64());
    cluster.create_topic(0, "t", PARTITIONS as i32);
    let socket = (0, cluster.net.world(0).connect().expect("it listens"));
    let mut positions = [0; PARTITIONS];
    let mut is_led = [false; PARTITIONS];
    let mut lost_leaderships = 0;

    for round in 0..fuzz_runs(20) as usize {
        // Node 0 takes over partitions of each other node in turn, and gives them back.
        let node = 1 + round / 5 % 2;
        match round % 5 {
            1 => cluster.kill(node),
            3 => {
                cluster.boot(node);
                cluster.until("the cluster is healthy", Cluster::is_healthy);
            }
            _ => {
                let index = random.below(PARTITIONS as u64) as i32;
                cluster.call(0, &produce_of("t", index, -1, batch_of(b"x")), 9);
            }
        }
        cluster.advance(Span::seconds(3));
        let parts = (0..).zip(positions).map(|(index, at)| ("t", index, at));
        let request = fetch_of(&Vec::from_iter(parts), 5, 1);
        let plain = request.clone().with_max_wait_ms(0);

        // Whether a follower serves a later version depends on the connection.
        let before = cluster.call(0, &plain, LEADER_ONLY_FETCH);
        let found = fetch_on(&mut cluster, socket, &request);
        let after = cluster.call(0, &plain, LEADER_ONLY_FETCH);

        // A preferred leader may return at any time.
        assert!(found == before || before != after, "{found:?}\n{before:?}");
        for (index, topic) in found.responses.iter().enumerate() {
            let part = &topic.partitions[0];
            positions[index] = positions[index].max(part.high_watermark);
            lost_leaderships += u32::from(is_led[index] && part.error_code != 0);
            is_led[index] = part.error_code == 0;
        }
    }

    assert!(lost_leaderships > 0);
}
