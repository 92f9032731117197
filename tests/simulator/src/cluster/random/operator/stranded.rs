//! Makes a producer retry batches that are older than the five which a partition remembers.

use super::super::run::Run;
use thalweg_base::Span;
use thalweg_base::random::Random;

/// The producer that behaves like Java's.
const JAVA: usize = 1;

impl Run {
    /// Pauses a leader whose followers have five batches that it has not acknowledged. The producer
    /// sends further ones to the next leader before those five time out.
    pub fn strand_batches(&mut self, random: &mut Random) -> Option<()> {
        let sim = &mut self.sim;
        let partitions = self.producers[JAVA].senders.iter().map(|it| it.partition);
        let mut sets = partitions.filter_map(|id| Some((id, sim.set(id)?)));
        let Some((id, set)) = sets.find(|(_, set)| set.nodes.len() > 1) else {
            return Some(());
        };
        let leader = usize::from(set.leader?.0);
        for other in (0..sim.cluster.nodes).filter(|it| *it != leader) {
            sim.cluster.net.cut_one_way(other, leader);
        }
        for is_first in [true, false] {
            let mut senders = self.producers[JAVA].senders.iter_mut();
            let sender = senders.find(|it| it.partition == id)?;
            (0..5).for_each(|_| sender.queue(&mut self.sim, (JAVA, None), &[0]));
            self.advance(Span::millis(50));
            if is_first {
                let pause = Span::millis(3_200 + random.below(500));
                self.sim
                    .event("fault: pause", format_args!("node {leader}, {pause:?}"));
                self.sim.cluster.net.world(leader).pause(pause);
            }
        }
        self.advance(Span::seconds(4));
        Some(())
    }
}
