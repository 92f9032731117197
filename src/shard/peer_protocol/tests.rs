//! Pins the bytes between nodes, on which rolling upgrades depend.

use bytes::Bytes;

use super::codec::{MalformedFrame, PeerMessage};
use super::pending::{PendingRequests, Requester};
use super::request::{PeerRequest, PeerResponse};
use crate::message::{PartIndex, RequestId};
use crate::timers::Token;
use thalweg_base::limits::SUMMARY_BYTES_MAX;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_cluster::{SetId, Uuid};
use thalweg_journal::{ChangedStreams, Generation, Sequence, StreamId};
use thalweg_log::{Backlog, BacklogQuery, LeaderEpoch, Offset};
use thalweg_peers::kind;
use thalweg_replication::Frame;
use thalweg_shares::{ShareRequest, ShareResponse};
use thalweg_txn::{Producer, TxnRequest};
use thalweg_wire::batch::Marker;

const TXN_ID: RequestId = (Token(5), PartIndex(0));
const SHARE_ID: RequestId = (Token(5), PartIndex(3));
const TOKEN: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 5];
const THREE: &[u8] = &[0, 0, 0, 3];
const PRODUCER: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 9, 0, 2];

/// Checks both directions, and that the frame is malformed if it is cut to less than `length_min`.
#[track_caller]
fn check(message: PeerMessage, pieces: &[&[u8]], length_min: usize) {
    let frame = Bytes::from(pieces.concat());
    assert_eq!(message.clone().encode().concat(), frame);
    assert_eq!(PeerMessage::decode(&frame), Ok(message));
    for length in 0..length_min {
        let decoded = PeerMessage::decode(&frame.slice(..length));
        assert_eq!(decoded, Err(MalformedFrame), "{length}");
    }
}

#[test]
fn balance_frames_keep_their_bytes() {
    use thalweg_cluster::balance::{BalanceRequest, BalanceResponse, SizePage};
    let (shard, sizes) = (ShardId(1), vec![(16, 500)]);
    let query = PeerRequest::Balance(BalanceRequest::Sizes { shard, from: 0 });
    let page = PeerResponse::Balance(BalanceResponse::Sizes(SizePage {
        sizes,
        ..SizePage::default()
    }));

    let json = br#"{"Sizes":{"shard":1,"from":0}}"#;
    let message = PeerMessage::Request(SHARE_ID, query);
    check(message, &[&[123], TOKEN, THREE, json], 20);
    let json = br#"{"Sizes":{"sizes":[[16,500]],"next":null}}"#;
    let message = PeerMessage::Response(SHARE_ID, page);
    check(message, &[&[124], TOKEN, THREE, json], 20);
}

#[test]
fn transaction_frames_keep_their_bytes() {
    let marker = Marker {
        producer_id: 9,
        producer_epoch: 2,
        commits: true,
        coordinator_epoch: 7,
    };
    let write = PeerRequest::WriteMarker {
        topic: "topic".into(),
        partition: 3,
        marker,
    };
    let bytes = [&[67], TOKEN, PRODUCER, &[1, 0, 0, 0, 7], THREE, b"topic"];
    check(PeerMessage::Request(TXN_ID, write), &bytes, 28);

    let producer = Producer { id: 9, epoch: 2 };
    let message =
        |request, newest| PeerMessage::Request(TXN_ID, PeerRequest::Verify { request, newest });
    let verify = TxnRequest::Verify {
        id: "tx".into(),
        producer,
        place: ("topic".into(), 3),
    };
    let bytes = [&[69], TOKEN, PRODUCER, THREE, b"\0\0\0\x02txtopic"];
    check(message(verify, None), &bytes, 29);

    let add = TxnRequest::Add {
        id: "tx".into(),
        producer,
        places: vec![("topic".into(), 3), ("b".into(), 0)],
    };
    let body = b"\0\0\0\x02tx\0\0\0\x03\0\0\0\x05topic\0\0\0\0\0\0\0\x01b";
    let inner = [&[71], TOKEN, PRODUCER, body].concat();
    check(message(add.clone(), None), &[&inner], 25);
    let mut outer = [&[88], TOKEN, &40_u64.to_be_bytes(), &inner].concat();
    let add_at = message(add, Some(StreamId(40)));
    check(add_at.clone(), &[&outer], 42);
    // The inner token is ignored.
    outer[25] += 1;
    assert_eq!(PeerMessage::decode(&outer.into()), Ok(add_at));

    let response = |response| PeerMessage::Response(TXN_ID, response);
    let written = response(PeerResponse::MarkerWritten { is_done: true });
    check(written, &[&[68], TOKEN, &[1]], 10);
    let verified = response(PeerResponse::Verified(3));
    check(verified, &[&[70], TOKEN, &[3]], 10);
}

#[test]
fn share_frames_keep_their_bytes() {
    let request = |request| PeerMessage::Request(SHARE_ID, request);
    let describe = PeerRequest::Share(ShareRequest::Describe { group: "g".into() });
    let json = br#"{"Describe":{"group":"g"}}"#;
    check(request(describe), &[&[96], TOKEN, THREE, json], 39);

    let done = PeerMessage::Response(SHARE_ID, PeerResponse::Share(ShareResponse::Done(Ok(()))));
    check(done, &[&[97], TOKEN, THREE, br#"{"Done":{"Ok":null}}"#], 33);

    let append = PeerRequest::DeadLetters {
        topic: Uuid::from_u128(7),
        partition: 3,
        batch: "batch".into(),
    };
    let bytes = [&[98], TOKEN, THREE, &7_u128.to_be_bytes(), THREE, b"batch"];
    check(request(append), &bytes, 33);

    let offsets = PeerRequest::EndOffsets(Vec::new());
    check(request(offsets), &[&[99], TOKEN, THREE, b"[]"], 15);
}

#[test]
fn backlog_frames_keep_their_bytes() {
    let long = i64::to_be_bytes;
    let query = BacklogQuery {
        stream: StreamId(40),
        offset: Offset(6),
        is_repeated: true,
    };
    let request = PeerMessage::Request(SHARE_ID, PeerRequest::Backlogs(ShardId(2), vec![query]));
    let bytes = [&[100], TOKEN, THREE, &[0, 2], &long(40), &long(6), &[1]];
    check(request, &bytes, 15);

    let backlog = Backlog {
        epoch: LeaderEpoch(3),
        log_start: Offset(2),
        start: Offset(6),
        end: Offset(9),
        records_end: None,
        oldest: Some(WallMs(50)),
        held_by: Some(7),
    };
    let response = PeerResponse::Backlogs(vec![None, Some(backlog)]);
    let offsets = [2, 6, 9].map(long).concat();
    let entry = [&[1], THREE, &offsets, &[0, 1], &long(50), &[1], &long(7)].concat();
    let bytes = [&[101], TOKEN, THREE, &[0], &entry];
    check(PeerMessage::Response(SHARE_ID, response), &bytes, 13);
    let cut = Bytes::from(bytes.concat()).slice(..40);
    assert_eq!(PeerMessage::decode(&cut), Err(MalformedFrame));
}

#[test]
fn frames_about_changed_partitions_keep_their_bytes() {
    let (long, next) = (u64::to_be_bytes, Generation(8));
    let request = PeerMessage::Request(SHARE_ID, PeerRequest::Changes(ShardId(2), next));
    check(request, &[&[102], TOKEN, THREE, &[0, 2], &long(8)], 23);

    let listed = |streams| Some(ChangedStreams { next, streams });
    for (changes, body) in [
        (None, Vec::new()),
        (listed(None), [&long(8)[..], &[0]].concat()),
        (
            listed(Some(vec![StreamId(40)])),
            [&long(8)[..], &[1], &long(40)].concat(),
        ),
    ] {
        let response = PeerMessage::Response(SHARE_ID, PeerResponse::Changes(changes));
        check(response, &[&[103], TOKEN, THREE, &body], 13);
    }
}

#[test]
fn a_summary_is_opaque_and_bounded() {
    let largest = vec![7; SUMMARY_BYTES_MAX.as_usize()];
    let summary = PeerMessage::Summary(largest.clone().into());
    check(summary, &[&[104], &largest], 1);
    let larger = Bytes::from([&[104, 7], &largest[..]].concat());
    assert_eq!(PeerMessage::decode(&larger), Err(MalformedFrame));
    assert!(!kind::is_control(kind::SUMMARY));
}

#[test]
fn other_frames_keep_their_kinds() {
    let (set, epoch, group) = (SetId(0), LeaderEpoch(0), Sequence(0));
    let committed = PeerMessage::Replication(Frame::Committed { set, epoch, group });
    check(committed, &[&[7], &[0; 16]], 17);
    check(PeerMessage::Raft("body".into()), &[&[64], b"body"], 1);
    check(PeerMessage::Joined, &[&[65]], 1);
    check(PeerMessage::Repair(vec!["a".into()]), &[&[80], b"a"], 1);
    let (from, to, pieces) = (ShardId(3), ShardId(1), vec!["a".into()]);
    check(
        PeerMessage::Relayed { from, to, pieces },
        &[&[74, 0, 3, 0, 1], b"a"],
        5,
    );
    let link_kinds = [kind::HEARTBEAT, kind::DUPLICATE_NODE, kind::FRAGMENT];
    assert_eq!(link_kinds, [66, 72, 73]);
}

#[test]
fn a_lost_link_fails_its_requests_once_and_keeps_the_way_back_to_a_relayed_shard() {
    let (node, refusal) = (NodeId(2), || PeerResponse::Verified(1));
    let shard = Requester::Relayed(ShardId(1), Token(9));
    let mut pending = PendingRequests::default();
    pending.on_received(TXN_ID.0, shard);
    pending.on_sent(TXN_ID, node, refusal());
    pending.on_received(Token(6), Requester::Peer(node, Token(9)));

    assert_eq!(pending.accept(NodeId(3), TXN_ID, refusal()), None);
    assert_eq!(pending.on_link_lost(NodeId(3)), []);
    assert_eq!(pending.on_link_lost(node), [(TXN_ID, refusal())]);

    assert_eq!(pending.accept(node, TXN_ID, refusal()), None);
    assert_eq!(pending.take_requester(TXN_ID.0), Some(shard));
    assert_eq!(pending.take_requester(Token(6)), None);
}
