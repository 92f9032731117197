//! The permissions for `mirror.state` and the mirror append.

use super::*;
use crate::configs::{SET, TOPIC, edit_of};
use simulator::clients::copied::{MIRRORING, append_of, outcome, plain, transactional};
use thalweg_access::acl::Operation::{AlterConfigs, ClusterAction, Create, Write};
use thalweg_wire::mirror::{MIRROR_STATE, MirrorAppend};

const CLUSTER_DENIED: i16 = 31;

#[test]
fn the_state_and_the_append_need_cluster_action_and_the_append_nothing_else() {
    let (mut broker, admin) = secured(2);
    broker.grant(admin, "ann", Create.on_cluster());
    broker.grant(admin, "ann", AlterConfigs.on_topic("a"));
    broker.grant(admin, "ann", Write.on_topic("a"));
    let ann = broker.session("ann");
    let create = create_topic_request("c", 1, &[MIRRORING]);
    let set = edit_of(TOPIC, "a", &[(MIRROR_STATE, SET, Some("mirroring"))]);
    let append = append_of("a", MirrorAppend::new(0, -1), &[transactional(0, 7, "x")]);
    let codes = |broker: &mut Broker| {
        [
            broker.call(ann, &create, 7).topics[0].error_code,
            broker.call(ann, &set, 1).responses[0].error_code,
            outcome(&broker.call(ann, &append, 9)).0,
        ]
    };
    assert_eq!(codes(&mut broker), [CLUSTER_DENIED; 3]);

    broker.revoke(admin, "ann", Write.on_topic("a"));
    broker.grant(admin, "ann", ClusterAction.on_cluster());

    assert_eq!(codes(&mut broker), [0; 3]);
    let other = edit_of(TOPIC, "b", &[(MIRROR_STATE, SET, Some("read-only"))]);
    let denied = broker.call(ann, &other, 1).responses[0].error_code;
    assert_eq!(denied, TOPIC_DENIED);
}

#[test]
fn only_a_denied_mirror_append_counts_against_quotas() {
    let (mut broker, admin) = secured(1);
    broker.call(admin, &create_topic_request("c", 1, &[MIRRORING]), 7);
    let batch = plain(0, &[&"=".repeat(500_000)]);
    let append = append_of("c", MirrorAppend::new(0, -1), &[batch]);

    let results = ["admin", "ann"].map(|user| {
        let quota = quota_of(user, &["producer_byte_rate"], Some(1_000.0));
        assert_eq!(broker.call(admin, &quota, 1).entries[0].error_code, 0);
        let socket = broker.session(user);
        let response = broker.call(socket, &append, 9);
        (outcome(&response).0, response.throttle_time_ms > 0)
    });

    assert_eq!(results, [(0, false), (CLUSTER_DENIED, true)]);
}
