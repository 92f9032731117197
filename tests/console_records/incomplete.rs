//! Reads of logs that lack records: aborted, deleted or compacted ones, or a whole partition.

use std::process::{Child, Command, Stdio};

use serde_json::json;
use thalweg_runtime::probe::free_ports;
use thalweg_wire::StrBytes;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::*;

use super::api::{Api, Node, values_of};
use super::numbers;
use crate::support::client::{now, produce_request, topic_name};
use crate::support::{Scratch, batch_of, system, wait_for};

/// Writes `values` in a transaction of its own, and leaves it open if `commits` is `None`.
fn transact(node: &mut Node, values: &[&str], commits: Option<bool>) {
    let id = || TransactionalId(StrBytes::from_string(values[0].to_owned()));
    let init = InitProducerIdRequest::default().with_transactional_id(Some(id()));
    let init = init.with_transaction_timeout_ms(600_000);
    let client = &mut node.client;
    let find = FindCoordinatorRequest::default().with_key(id().0);
    let producer = wait_for("a producer id", || {
        client.call(&find.clone().with_key_type(1), 3);
        Some(client.call(&init, 4)).filter(|reply| reply.error_code == 0)
    });
    let (producer_id, epoch) = (producer.producer_id, producer.producer_epoch);
    let topic = AddPartitionsToTxnTopic::default().with_name(topic_name("t"));
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id())
        .with_v3_and_below_producer_id(producer_id)
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(vec![topic.with_partitions(vec![0])]);
    client.call(&add, 3);
    let batch = BatchBuilder::new()
        .producer(producer_id.0, epoch, 0)
        .transactional();
    let batch = values
        .iter()
        .fold(batch, |it, value| it.value(now(), value.as_bytes()));
    let produce = produce_request("t", 0, Some(batch.build())).with_transactional_id(Some(id()));
    let reply = client.call(&produce, 9);
    assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
    if let Some(commits) = commits {
        let end = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_committed(commits);
        let end = end.with_producer_id(producer_id).with_producer_epoch(epoch);
        assert_eq!(client.call(&end, 3).error_code, 0);
    }
}

#[test]
fn aborted_and_open_transactions_are_hidden_by_default() {
    let mut node = Node::start(1);
    transact(&mut node, &["a", "b"], Some(true));
    transact(&mut node, &["aborted"; 30], Some(false));
    transact(&mut node, &["c"], Some(true));
    transact(&mut node, &["open"], None);
    let api = &node.api;

    wait_for("the markers", || (api.values("").len() >= 3).then_some(()));

    assert_eq!(api.values("limit=1"), ["a", "b", "c"]);
    assert_eq!(api.values("budget_ms=0"), ["a", "b", "c"]);
    assert_eq!(api.values("from=offset:10"), ["c"]);
    assert_eq!(api.values("from=last:2"), ["b", "c"]);
    assert_eq!(api.values("isolation=read_uncommitted").len(), 34);
}

#[test]
fn a_cursor_in_deleted_records_goes_on_after_them_and_counts_them() {
    let mut node = Node::start(1);
    node.append(0, batch_of(&[b"0", b"1", b"2", b"3", b"4", b"5"]));
    let first = node.api.read("limit=1");
    let partition = DeleteRecordsPartition::default().with_offset(4);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("t"));
    let request = DeleteRecordsRequest::default().with_timeout_ms(30_000);
    (node.client).call(
        &request.with_topics(vec![topic.with_partitions(vec![partition])]),
        2,
    );

    let next = node.api.read_after(&first, "");

    assert_eq!(
        (values_of(&next), &next["skipped"]),
        (numbers(4..6), &json!("3"))
    );
    assert_eq!(node.api.values("from=last:5"), numbers(4..6));
    assert_eq!(node.api.read("")["skipped"], "0");
}

#[test]
fn a_compacted_topic_is_read_across_its_gaps() {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let node = Node::start_with(1, &["--override=log.cleaner.backoff.ms=100"], &configs);
    let record = |key: &str, value: &str| json!({ "key": key, "value": value });
    node.api.post(json!([record("a", "kept")])).json();
    for _ in 0..5 {
        node.api
            .post(vec![record("b", "replaced"); 20].into())
            .json();
    }
    node.api.post(json!([record("b", "last")])).json();

    wait_for("compaction", || {
        node.api
            .values("contains=replaced")
            .is_empty()
            .then_some(())
    });

    for query in ["limit=1", "from=last:2", "budget_ms=0"] {
        assert_eq!(node.api.values(query), ["kept", "last"], "{query}");
    }
    assert_eq!(node.api.values("from=offset:50"), ["last"]);
}

/// A process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_partition_without_a_leader_is_reported_and_read_once_it_has_one() {
    let scratch = Scratch::new("records");
    let ports = free_ports(7).unwrap();
    let peers = format!("{},{},{}", ports[3], ports[4], ports[5]);
    let start = |node: usize| {
        let console = if node == 1 {
            ports[6].to_string()
        } else {
            "off".to_owned()
        };
        let flags = format!(
            "serve --dev --cores 1 --node-id {node} --listen {} --peers {peers} \
             --console {console}",
            ports[node - 1]
        );
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command
            .args(flags.split(' '))
            .arg("--data-dir")
            .arg(scratch.path(&node.to_string()));
        system::die_with_parent(command.stdout(Stdio::null()).stderr(Stdio::null()));
        Running(command.spawn().unwrap())
    };
    let [_first, _second, third] = [1, 2, 3].map(start);
    let api = Api {
        address: ports[6],
        login: None,
    };
    let topic = r#"{"name":"t","partitions":3,"replication_factor":1}"#;
    wait_for("a healthy cluster", || {
        let reply = api
            .try_send("GET", "cluster", "")
            .ok()
            .filter(|it| it.status == 200)?;
        (reply.json()["is_healthy"] == true).then_some(())
    });
    api.send("POST", "topics", topic).json();
    let records = (0..3).map(|it| json!({ "partition": it, "value": it.to_string() }));
    api.post(records.collect()).json();

    drop(third);
    let without = api.read("");

    let unavailable = without["unavailable_partitions"].as_array().unwrap();
    assert_eq!(
        (unavailable.len(), values_of(&without).len()),
        (1, 2),
        "{without}"
    );
    assert_eq!(without["is_complete"], false);
    let partition = unavailable[0]["partition"].to_string();
    api.get(&format!("partition={partition}"))
        .assert_error(503, "unavailable");

    let _third = start(3);
    let rest = wait_for("the leader", || {
        Some(api.read_after(&without, "")).filter(|page| page["is_complete"] == true)
    });
    assert_eq!(values_of(&rest), [partition]);
}
