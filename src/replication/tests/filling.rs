//! A follower lacks records of several sets that one link carries: which it gets first.

use super::stories::{Cast, play};
use super::*;

/// Batches of the large partition: several times what a follower may owe an answer for.
const MANY: usize = 100;

impl Cluster {
    fn lacks_some(&self, cast: &Cast, stream: StreamId) -> bool {
        let [own, all] = [cast.one, cast.leader].map(|place| self.nodes[place].world.end(stream));
        own < all
    }

    /// `small` comes to the follower while it still lacks some of the story's partition.
    fn assert_overtakes(&mut self, cast: &Cast, small: StreamId) {
        self.until("the small one has come", |cluster| {
            !cluster.lacks_some(cast, small)
        });
        assert!(
            self.lacks_some(cast, cast.stream),
            "the large one was first"
        );
    }
}

/// Until then the groups of a cluster have a replica less, for as long as a whole disk takes.
#[test]
fn a_node_that_returns_gets_internal_topics_first() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let is_internal = true;
        cluster.create_with(
            "second",
            SetKind {
                is_internal,
                ..KIND
            },
        );
        let (internal, _) = cluster.led_by(cast.leader, "second");
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.crash(cast.one);
        cluster.write(cast.leader, cast.stream, MANY);
        cluster.write(cast.leader, internal, 3);

        cluster.start(cast.one);

        cluster.assert_overtakes(cast, internal);
    }
    play(story, &[Plant::FilledByNumber]);
}

/// Producers wait for it there, and after 1.5 s it would be put out of that set, too.
#[test]
fn a_follower_gets_first_what_it_lacks_where_it_is_in_sync() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let min_in_sync = 1;
        cluster.create_with(
            "second",
            SetKind {
                min_in_sync,
                ..KIND
            },
        );
        let (awaited, _) = cluster.led_by(cast.leader, "second");
        let (_, set) = cluster.led_by(cast.leader, "first");
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.nodes[cast.leader].is_mute = true;
        cluster.cut(NODES[cast.leader], NODES[cast.one]);
        cluster.put_out(set, cast.one);
        cluster.write(cast.leader, cast.stream, MANY);
        assert!(cluster.append(cast.leader, awaited), "it leads");
        cluster.passes(50);

        cluster.nodes[cast.leader].is_mute = false;
        cluster.heal();

        cluster.assert_overtakes(cast, awaited);
    }
    play(story, &[Plant::FilledByNumber]);
}
