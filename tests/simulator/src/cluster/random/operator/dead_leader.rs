//! A former replica that returns while the metadata still names a dead leader. That leader's disk
//! may be gone, so it proves nothing.

use super::super::faults::restart;
use super::super::run::Run;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::MIN_ISR_KEY;

const NOT_YET_FENCED: &str = "operator: a former replica returns before its dead leader is fenced";
pub const EVENTS: &[&str] = &[NOT_YET_FENCED];

impl Run {
    /// Moves a partition away from a node that is down, and starts that node in a power cut of the
    /// only other replica. The latter returns later, with its disk or without.
    pub fn return_to_dead_leader(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (former, leader) = (brokers[0], brokers[1]);
        if !self.sim.can_spare(leader) {
            return Some(());
        }
        let id = self.create_on("former", &[&[leader, former]], &[(MIN_ISR_KEY, "1")])?[0];
        self.heal()?;
        self.write(id, 2, 0)?;
        let stream = self.sim.place(id)?.stream;
        self.sim.cluster.kill(former);
        self.until_fenced(former)?;
        self.reassign(&[id], &[leader])?;
        self.until("a move does not end", |run| {
            run.sim.only_on(leader).contains(&id)
        })?;

        let is_everywhere = random.one_in(2);
        let nodes = (0..self.sim.cluster.nodes).filter(|it| *it != former);
        let cut = Vec::from_iter(nodes.filter(|it| is_everywhere || *it == leader));
        self.sim
            .event("fault: power cut", format_args!("nodes {cut:?}"));
        cut.iter().for_each(|node| self.sim.cut_power(*node));
        // Without the disk, `copies` does not count the leader's copy either.
        let real = self.sim.copy_directory(leader);
        self.sim.cluster.wipe(leader);
        let started = cut.into_iter().filter(|it| *it != leader).chain([former]);
        started.for_each(|node| restart(&mut self.sim, node));
        self.sim.cluster.isolate(leader);
        let mut is_reached = false;
        self.until("a node is not fenced", |run| {
            let known = run.sim.cluster.metadata(former);
            let is_led = known.is_some_and(|it| it.is_live(NodeId(leader as u16)));
            is_reached |= is_led && run.sim.serves(former);
            !run.sim.is_live(leader)
        })?;
        self.sim.tally.add(NOT_YET_FENCED, u64::from(is_reached));

        let is_lost = random.one_in(2);
        let lost = self.sim.only_on(leader).into_iter();
        let lost = Vec::from_iter(lost.filter(|it| is_lost && *it != id));
        lost.iter().for_each(|it| self.sim.announce_loss(*it, 0));
        if !is_lost {
            self.sim.mount(leader, real);
        }
        restart(&mut self.sim, leader);
        self.until_registered(leader)?;
        self.advance(Span::seconds(1));
        self.elect_unclean(|_| true)?;
        self.heal()?;
        self.until("a former replica keeps its records", |run| {
            run.sim.stored_offsets(former, stream).is_empty()
        })?;
        self.sim
            .check_kept(if is_lost { former } else { leader }, id, stream);
        self.delete_topic_of(id)
    }
}
