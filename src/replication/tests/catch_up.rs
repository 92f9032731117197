//! Tests of the order in which a follower catches up on the replica sets of one link.

use super::scenarios::{Roles, run_scenario};
use super::*;

/// The batch count of the large partition: several times the limit on unacknowledged data.
const MANY: usize = 100;

impl Cluster {
    fn is_behind(&self, roles: &Roles, stream: StreamId) -> bool {
        let [follower_end, leader_end] =
            [roles.one, roles.leader].map(|index| self.nodes[index].world.end(stream));
        follower_end < leader_end
    }

    /// Asserts that the follower catches up on `small` before the scenario's large partition.
    fn assert_overtakes(&mut self, roles: &Roles, small: StreamId) {
        self.until("the small one has come", |cluster| {
            !cluster.is_behind(roles, small)
        });
        assert!(
            self.is_behind(roles, roles.stream),
            "the large one was first"
        );
    }
}

/// Otherwise the group state would stay under-replicated until the whole disk is copied.
#[test]
fn a_returning_node_catches_up_on_internal_topics_first() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let is_internal = true;
        cluster.create_with(
            "second",
            SetKind {
                is_internal,
                ..KIND
            },
        );
        let (internal, _) = cluster.led_by(roles.leader, "second");
        cluster.until("the cluster is whole", Cluster::has_converged);
        cluster.crash(roles.one);
        cluster.write(roles.leader, roles.stream, MANY);
        cluster.write(roles.leader, internal, 3);

        cluster.start(roles.one);

        cluster.assert_overtakes(roles, internal);
    }
    run_scenario(scenario, &[]);
}

/// Producers wait for the follower in that set, and after 1.5 s it would leave that ISR too.
#[test]
fn a_follower_catches_up_first_where_it_is_in_the_isr() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let min_in_sync = 1;
        cluster.create_with(
            "second",
            SetKind {
                min_in_sync,
                ..KIND
            },
        );
        let (awaited, _) = cluster.led_by(roles.leader, "second");
        let (_, set) = cluster.led_by(roles.leader, "first");
        cluster.until("the cluster is whole", Cluster::has_converged);
        cluster.nodes[roles.leader].drops_proposals = true;
        cluster.cut(NODES[roles.leader], NODES[roles.one]);
        cluster.remove_from_isr(set, roles.one);
        cluster.write(roles.leader, roles.stream, MANY);
        assert!(cluster.append(roles.leader, awaited), "it leads");
        cluster.passes(50);

        cluster.nodes[roles.leader].drops_proposals = false;
        cluster.heal();

        cluster.assert_overtakes(roles, awaited);
    }
    run_scenario(scenario, &[]);
}
