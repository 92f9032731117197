//! Partition assignment for share groups.

use uuid::Uuid;

use super::request::Assignment;

/// A subscribed topic and the member's rank among its subscribers.
#[derive(Clone, Copy, Debug)]
pub struct Subscription {
    pub topic: Uuid,
    pub partitions: u32,
    pub rank: usize,
    pub subscribers: usize,
    /// The topic's index among the group's subscribed topics. It must be the same for all
    /// subscribers, or some partitions are assigned twice and others not at all.
    pub rotation: usize,
}

/// Computes a member's assignment. Subscribers and partitions are paired round-robin until every
/// partition has a member and every member has a partition of each of its topics.
pub fn assignment(topics: impl IntoIterator<Item = Subscription>) -> Assignment {
    let mut all = Assignment::new();
    for sub in topics {
        let partitions = sub.partitions as usize;
        if partitions == 0 || sub.subscribers == 0 {
            continue;
        }
        // Start each topic at a different member, so that the first does not get every remainder.
        let first = (sub.rank + sub.rotation) % sub.subscribers;
        let slots = partitions.max(sub.subscribers);
        let assigned = (first..slots).step_by(sub.subscribers);
        let mut assigned: Vec<i32> = assigned.map(|slot| (slot % partitions) as i32).collect();
        assigned.sort_unstable();
        assigned.dedup();
        all.push((sub.topic, assigned));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_is_read_and_members_are_spread_evenly() {
        for partitions in 1..12 {
            for subscribers in 1..12 {
                let mut read = vec![0; partitions];
                let mut sizes = Vec::new();
                for rank in 0..subscribers {
                    let sub = Subscription {
                        topic: Uuid::nil(),
                        partitions: partitions as u32,
                        rank,
                        subscribers,
                        rotation: partitions,
                    };
                    let assigned = assignment([sub]).remove(0).1;
                    assigned.iter().for_each(|one| read[*one as usize] += 1);
                    sizes.push(assigned.len());
                }

                let spread =
                    |counts: &[usize]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
                assert!(
                    read.iter().all(|count| *count > 0),
                    "{partitions} {subscribers}"
                );
                assert!(spread(&read) <= 1, "{partitions} {subscribers}: {read:?}");
                assert!(spread(&sizes) <= 1 && !sizes.contains(&0), "{sizes:?}");
            }
        }
    }
}
