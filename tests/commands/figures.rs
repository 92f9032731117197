//! The lag in `group list`, and the offsets and sizes in `topic describe`.

use serde_json::{Value, json};
use thalweg_runtime::probe::free_ports;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::{
    DeleteRecordsRequest, FindCoordinatorRequest, GroupId, OffsetCommitRequest,
};

use super::secured::Secured;
use super::{json, run_ok, start, start_with};
use crate::support::client::topic_name;
use crate::support::http::get;
use crate::support::{Scratch, batch_of, wait_for};

fn rows(table: &str) -> Vec<Vec<&str>> {
    let rows = table.lines().map(|row| row.split_whitespace().collect());
    rows.collect()
}

fn figures(partition: &Value) -> Value {
    json!(["start_offset", "end_offset", "size_bytes"].map(|field| &partition[field]))
}

/// Builds a commit of `offsets` for the first partitions of topic `t`.
fn commit(group: String, offsets: &[i64]) -> OffsetCommitRequest {
    let partitions = offsets.iter().zip(0..).map(|(offset, index)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(*offset)
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(partitions.collect());
    OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

#[test]
fn topic_describe_shows_each_partitions_offsets_and_size() {
    let scratch = Scratch::new("figures-topic");
    let (broker, address) = start(&scratch);
    let mut client = broker.connect();
    client.create_topic("t", 3);
    let batch = batch_of(&[b"one", b"two", b"three"]);
    for partition in [0, 0, 1] {
        assert_eq!(client.produce("t", partition, Some(batch.clone())).0, 0);
    }
    let partition = DeleteRecordsPartition::default().with_partition_index(1);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("t"));
    let topic = topic.with_partitions(vec![partition.with_offset(2)]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(30_000);
    client.call(&request.with_topics(vec![topic]), 1);

    let topics = json(&run_ok(&address, "topic describe t --output json", ""));
    let text = run_ok(&address, "topic describe t", "");

    let partitions = topics[0]["partitions"].as_array().expect("a list");
    let bytes = batch.len();
    assert_eq!(
        Value::from_iter(partitions.iter().map(figures)),
        json!([[0, 6, 2 * bytes], [2, 3, bytes], [0, 0, 0]])
    );
    let rows = rows(&text);
    let headings = "partition leader epoch replicas in sync start end bytes";
    assert_eq!(rows[1].join(" "), headings);
    assert_eq!(rows[3][5..], ["2", "3", &bytes.to_string()]);
}

#[test]
fn group_list_shows_the_lag_of_many_groups_with_few_requests() {
    const GROUPS: i64 = 501;
    let scratch = Scratch::new("figures-groups");
    let metrics = free_ports(1).expect("one is free")[0];
    let (broker, address) = start_with(&scratch, &["--metrics", &metrics.to_string()]);
    run_ok(&address, "topic create t --partitions 3", "");
    for partition in 0..3 {
        let produce = format!("produce t --partition {partition}");
        run_ok(&address, &produce, &"record\n".repeat(7));
    }
    let mut client = broker.connect();
    // The first lookup creates the offsets topic.
    let lookup = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
    client.call(&lookup, 1);
    for number in 0..GROUPS {
        let request = commit(format!("g{number:03}"), &[number % 8, 5]);
        wait_for("a commit", || {
            (client.call(&request, 8).topics[0].partitions[0].error_code == 0).then_some(())
        });
    }

    let groups = json(&run_ok(&address, "group list --output json", ""));
    let text = run_ok(&address, "group list", "");

    let lags = groups.as_array().expect("a list").iter();
    let lags: Vec<_> = lags.map(|group| group["lag"].as_i64()).collect();
    let expected = (0..GROUPS).map(|number| Some(7 - number % 8 + 2));
    assert_eq!(lags, expected.collect::<Vec<_>>());
    let rows = rows(&text);
    assert_eq!(rows[0], ["group", "state", "type", "protocol", "lag"]);
    assert_eq!(rows[2], ["g001", "Empty", "classic", "-", "8"]);
    let requests = |api: &str| {
        let (_, page) = get(metrics, "/metrics").expect("it answers");
        let lines = page.lines().filter(|it| it.contains(api));
        let counts = lines.filter(|it| it.starts_with("thalweg_requests_total{"));
        let counts = counts.filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
        counts.sum::<u64>()
    };
    wait_for("one ListOffsets and two OffsetFetch for each list", || {
        ([requests("\"ListOffsets\""), requests("\"OffsetFetch\"")] == [2, 4]).then_some(())
    });
}

#[test]
fn figures_that_the_user_may_not_see_are_unknown() {
    let secured = Secured::start(Scratch::new("figures-denied"), "");
    let password = secured.admin("user add bob --generate-password");
    secured.login("bob", password.split_whitespace().last().expect("a word"));
    for name in ["open", "closed"] {
        secured.admin(&format!("topic create {name} --partitions 1"));
        secured.run_as("admin", &format!("produce {name}"), "one\ntwo\n");
        let reset = format!("group reset-offsets {name} --topic {name} --to-earliest --execute");
        secured.admin(&reset);
    }
    secured.admin("acl grant --user bob --operation Describe --topic open --group *");
    let as_bob = |args: &str| {
        let output = secured.run_as("bob", args, "");
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stdout
    };

    let topics = json(&as_bob("topic describe open --output json"));
    let groups = json(&as_bob("group list --output json"));

    assert_eq!(figures(&topics[0]["partitions"][0]), json!([0, 2, null]));
    assert_eq!(
        rows(&as_bob("topic describe open"))[2][5..],
        ["0", "2", "-"]
    );
    let lags = [0, 1].map(|index| [&groups[index]["group"], &groups[index]["lag"]]);
    assert_eq!(json!(lags), json!([["closed", null], ["open", 2]]));
    assert_eq!(rows(&as_bob("group list"))[1][4], "-");
}
