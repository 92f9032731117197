//! Finds partitions whose replicas could be spread over more racks.

use std::collections::BTreeMap;

use thalweg_base::roles::Role;
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::describe_cluster_response::DescribeClusterBroker;

/// The racks of a cluster. As in placement, the nodes without a rack form one together.
#[derive(Debug, Default)]
pub struct Racks<'a> {
    of_broker: BTreeMap<BrokerId, Option<&'a str>>,
    sizes: BTreeMap<Option<&'a str>, usize>,
}

impl<'a> Racks<'a> {
    pub fn of(brokers: &'a [DescribeClusterBroker]) -> Self {
        let mut racks = Self::default();
        for broker in brokers
            .iter()
            .filter(|it| super::role_of(it) != Role::Controller)
        {
            let rack = broker.rack.as_deref();
            racks.of_broker.insert(broker.broker_id, rack);
            *racks.sizes.entry(rack).or_default() += 1;
        }
        racks
    }

    /// Returns true if a replica could move to a rack that has at least two replicas fewer.
    pub fn could_spread(&self, replicas: &[BrokerId]) -> bool {
        let mut used = BTreeMap::<Option<&str>, usize>::new();
        for rack in replicas.iter().filter_map(|it| self.of_broker.get(it)) {
            *used.entry(*rack).or_default() += 1;
        }
        let most = used.values().copied().max().unwrap_or(0);
        let has_free_node = |(rack, size): (&Option<&str>, &usize)| {
            let count = used.get(rack).copied().unwrap_or(0);
            count < *size && count + 2 <= most
        };
        most > 1 && self.sizes.iter().any(has_free_node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text;

    /// Each letter of `racks` is the rack of one broker, counted from 0; a space is none.
    fn could_spread(racks: &str, replicas: [i32; 3]) -> bool {
        let broker = |(id, rack): (i32, char)| {
            DescribeClusterBroker::default()
                .with_broker_id(id.into())
                .with_rack((rack != ' ').then(|| text(&rack.to_string())))
        };
        let brokers: Vec<_> = (0..).zip(racks.chars()).map(broker).collect();
        Racks::of(&brokers).could_spread(&replicas.map(BrokerId))
    }

    #[test]
    fn replicas_share_a_rack_needlessly_only_if_another_rack_could_take_one() {
        assert!(could_spread("aabc", [0, 1, 2]));
        assert!(could_spread("aaab", [0, 1, 2]));
        assert!(could_spread("  ab", [0, 1, 2]));

        assert!(!could_spread("aabc", [0, 2, 3]));
        assert!(!could_spread("aabb", [0, 1, 2]));
        assert!(!could_spread("    ", [0, 1, 2]));
    }
}
