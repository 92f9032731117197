//! Tests the `group` commands on a share group.

use serde_json::json;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::{GroupId, ShareGroupHeartbeatRequest, TopicName};

use super::{FAILED, json, run, run_ok, start};
use crate::support::{Scratch, wait_for};

const GROUP: GroupId = GroupId(StrBytes::from_static_str("g"));
const TOPIC: TopicName = TopicName(StrBytes::from_static_str("t"));

/// Builds a heartbeat. Epoch 0 joins the group, and -1 leaves it.
fn heartbeat(epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GROUP)
        .with_member_id(StrBytes::from_static_str("m"))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names((epoch == 0).then(|| vec![TOPIC]))
}

#[test]
fn a_share_group_shows_members_and_lag_and_can_be_reset_only_when_empty() {
    let scratch = Scratch::new("commands-shares");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 1", "");
    run_ok(&address, "produce t", "one\ntwo\nthree\n");
    let mut client = broker.connect();
    wait_for("a member", || {
        (client.call(&heartbeat(0), 1).error_code == 0).then_some(())
    });

    let text = json(&run_ok(&address, "group describe g --output json", ""));
    let (member, at) = (&text["members"][0], &text["offsets"][0]);
    assert_eq!(member["partitions"], json!([["t", 0]]), "{text}");
    let nothing_read = json!({
        "topic": "t", "partition": 0, "start": null, "end": 3, "lag": null, "member": "m",
    });
    assert_eq!(at, &nothing_read);
    let listed_lag = || json(&run_ok(&address, "group list --output json", ""))[0]["lag"].clone();
    assert_eq!(listed_lag(), json!(null));

    let move_it = "group reset-offsets g --topic t --to-offset 1 --execute";
    let refused = run(&address, move_it, "");
    assert_eq!(refused.code, FAILED, "{refused:?}");
    let text = "group g (it must have no members): NON_EMPTY_GROUP";
    assert!(refused.stderr.contains(text), "{refused:?}");
    assert_eq!(client.call(&heartbeat(-1), 1).error_code, 0);
    run_ok(&address, move_it, "");
    let text = run_ok(&address, "group describe g", "");
    let rows = text.lines().map(|line| line.split_whitespace().collect());
    let rows: Vec<Vec<&str>> = rows.collect();
    assert_eq!(
        rows[1],
        [
            "topic",
            "partition",
            "start",
            "end",
            "lag",
            "member",
            "client",
            "host"
        ]
    );
    assert_eq!(rows[2], ["t", "0", "1", "3", "2", "-", "-", "-"]);
    assert_eq!(listed_lag(), 2);
    assert_eq!(broker.stop().0, Some(0));
}
