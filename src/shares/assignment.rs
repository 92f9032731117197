//! Who reads which partitions.

use uuid::Uuid;

use super::ask::Assignment;

/// A topic, and which of its readers this member is.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    pub topic: Uuid,
    pub partitions: u32,
    pub place: usize,
    pub readers: usize,
    /// The topic's index among all topics that the group subscribes to. It must be the same for
    /// all readers, or some partitions are assigned twice and others not at all.
    pub rotation: usize,
}

/// What a member reads. Every partition has a reader, every member has a partition of each of its
/// topics, and both are spread evenly: readers and partitions are dealt to each other in turn until
/// each of them had one.
pub fn assignment(topics: impl IntoIterator<Item = Reading>) -> Assignment {
    let mut all = Assignment::new();
    for reading in topics {
        let partitions = reading.partitions as usize;
        if partitions == 0 || reading.readers == 0 {
            continue;
        }
        // Topics begin with another member each, or the first would get the most of all.
        let first = (reading.place + reading.rotation) % reading.readers;
        let deals = partitions.max(reading.readers);
        let own = (first..deals).step_by(reading.readers);
        let mut own: Vec<i32> = own.map(|deal| (deal % partitions) as i32).collect();
        own.sort_unstable();
        own.dedup();
        all.push((reading.topic, own));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_is_read_and_members_are_spread_evenly() {
        for partitions in 1..12 {
            for readers in 1..12 {
                let mut read = vec![0; partitions];
                let mut sizes = Vec::new();
                for place in 0..readers {
                    let reading = Reading {
                        topic: Uuid::nil(),
                        partitions: partitions as u32,
                        place,
                        readers,
                        rotation: partitions,
                    };
                    let own = assignment([reading]).remove(0).1;
                    own.iter().for_each(|one| read[*one as usize] += 1);
                    sizes.push(own.len());
                }

                let spread =
                    |counts: &[usize]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
                assert!(
                    read.iter().all(|count| *count > 0),
                    "{partitions} {readers}"
                );
                assert!(spread(&read) <= 1, "{partitions} {readers}: {read:?}");
                assert!(spread(&sizes) <= 1 && !sizes.contains(&0), "{sizes:?}");
            }
        }
    }
}
