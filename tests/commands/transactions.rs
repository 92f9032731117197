//! Tests read_committed consumption, and finding and aborting a transaction that blocks it.

use thalweg_wire::StrBytes;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    InitProducerIdResponse, TopicName, TransactionalId,
};

use super::{FAILED, command, first_error_line, json, run, run_ok, start};
use crate::support::client::produce_request;
use crate::support::{Client, Scratch, wait_for};

/// The error code PRODUCER_FENCED.
const FENCED: i16 = 90;

fn id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str("billing"))
}

/// Adds both partitions to the producer's transaction.
fn add_partitions(producer: &InitProducerIdResponse) -> AddPartitionsToTxnRequest {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("t")))
        .with_partitions(vec![0, 1]);
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic])
}

/// Initializes a producer with the test's transactional id.
fn init_producer(client: &mut Client) -> InitProducerIdResponse {
    let request = FindCoordinatorRequest::default()
        .with_key(id().0)
        .with_key_type(1);
    wait_for("a coordinator", || {
        (client.call(&request, 3).error_code == 0).then_some(())
    });
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(600_000);
    wait_for("a producer", || {
        let producer = client.call(&request, 4);
        (producer.error_code == 0).then_some(producer)
    })
}

fn end(producer: &InitProducerIdResponse, commits: bool) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(commits)
}

#[test]
fn read_committed_skips_aborted_records_and_stops_at_an_open_transaction() {
    let scratch = Scratch::new("commands-committed");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 2", "");
    let mut client = broker.connect();
    let producer = init_producer(&mut client);
    let ends = [Some(true), Some(false), Some(true), None];
    for (number, commits) in (0..).zip(ends) {
        wait_for("the markers of the last transaction", || {
            let added = client.call(&add_partitions(&producer), 3);
            let mut parts = added.results_by_topic_v3_and_below[0]
                .results_by_partition
                .iter();
            parts.all(|it| it.partition_error_code == 0).then_some(())
        });
        let batch = BatchBuilder::new()
            .producer(producer.producer_id.0, producer.producer_epoch, number)
            .transactional()
            .value(0, number.to_string().as_bytes());
        let request = produce_request("t", 0, Some(batch.build()));
        let reply = client.call(&request.with_transactional_id(Some(id())), 9);
        assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        if let Some(commits) = commits {
            assert_eq!(client.call(&end(&producer, commits), 3).error_code, 0);
        }
    }

    let read = |flags: &str| {
        let words = format!("consume t --from-beginning --until-end{flags}");
        run_ok(&address, &words, "")
    };

    assert_eq!(read(""), "0\n2\n");
    let all = read(" --isolation-level read_uncommitted");
    assert_eq!(all, "0\n1\n2\n3\n");
    for group in ["", " --group g"] {
        let committed = read(&format!(" --isolation-level read_committed{group}"));
        assert_eq!(committed, "0\n2\n");
    }
    // Markers and aborted records have offsets, and do not count.
    let last = |flags: &str| {
        run_ok(
            &address,
            &format!("consume t --until-end --last {flags}"),
            "",
        )
    };
    assert_eq!(last("2 --isolation-level read_uncommitted"), "2\n3\n");
    assert_eq!(last("2"), "0\n2\n");
    // Also in a script, a command says why it does not end.
    let mut held = command(&address, "consume t --from-beginning --max-messages 3");
    let mut held = held.spawn().expect("spawn failed");
    let line = first_error_line(&mut held);
    assert!(line.contains(" s: An open transaction holds up"), "{line}");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_client_that_holds_partitions_is_named_and_its_transaction_can_be_aborted() {
    let scratch = Scratch::new("commands-transactions");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 2", "");
    let mut client = broker.connect();
    let producer = init_producer(&mut client);
    assert_eq!(
        json(&run_ok(&address, "transaction list --output json", "")),
        json("[]")
    );
    let refused = run(&address, "transaction abort billing", "");
    assert_eq!(refused.code, FAILED, "{refused:?}");
    client.call(&add_partitions(&producer), 3);

    let listed = json(&run_ok(&address, "transaction list --output json", ""));
    let shown = run_ok(&address, "transaction describe billing", "");
    let table = run_ok(&address, "transaction list", "");
    let aborted = run_ok(&address, "transaction abort billing", "");

    let one = &listed[0];
    assert_eq!(one["transactionalId"], "billing");
    assert_eq!(one["partitions"], json(r#"[["t", 0], ["t", 1]]"#));
    let holder = one["client"].as_str().expect("a client");
    assert!(holder.ends_with(" at 127.0.0.1"), "{holder}");
    assert!(one["startTimeMs"].as_i64() > Some(0), "{one}");
    assert!(
        shown.contains("State: Ongoing") && shown.contains(holder),
        "{shown}"
    );
    assert!(table.contains("t:0,1") && table.contains(holder), "{table}");
    assert!(aborted.contains(holder), "{aborted}");
    assert_eq!(client.call(&end(&producer, true), 3).error_code, FENCED);
    assert_eq!(
        json(&run_ok(&address, "transaction list --output json", "")),
        json("[]")
    );
    let absent = run(&address, "transaction describe nobody", "");
    assert_eq!(absent.code, FAILED, "{absent:?}");
    assert_eq!(broker.stop().0, Some(0));
}
