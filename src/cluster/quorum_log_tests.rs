use super::*;
use crate::base::ShardId;
use crate::base::plant::plant;
use crate::base::random::Random;
use crate::cluster::{Placement, Uuid};
use crate::log::Overrides;
use crate::log::test_world::World;
use crate::runtime::BlockPool;

/// Shard 0 of one node, over a simulated disk.
struct Seat {
    id: NodeId,
    world: World,
    log: Option<QuorumLog>,
    /// What its shards were told.
    copy: Metadata,
    answers: BTreeMap<u64, Result<Change, super::super::Refusal>>,
    trouble: Option<Trouble>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// Its disk flushes nothing.
    Stalled,
    /// What it sends is lost.
    Mute,
    /// It hears, and takes no turn.
    Asleep,
}

/// Three nodes and what is on its way between them, in order for each pair.
struct Cluster {
    random: Random,
    seats: Vec<Seat>,
    letters: Vec<(NodeId, NodeId, Vec<u8>)>,
    tokens: u64,
}

impl Seat {
    fn start(&mut self, seed: u64) {
        let mut directory = self.world.disk.directory(BlockPool::default(), None);
        let journal = &mut self.world.journal;
        let archive = MetadataLog::open(journal, &mut directory).expect("it is readable");
        let opened = QuorumLog::open(self.id, archive, journal, &mut directory, seed);
        let log = match opened.expect("it is readable") {
            Ok(log) => log,
            Err(archive) => QuorumLog::join(self.id, archive, journal, seed),
        };
        self.copy = log.metadata().clone();
        self.log = Some(log);
    }

    fn leads(&self) -> bool {
        self.log.as_ref().is_some_and(QuorumLog::leads)
    }
}

impl Cluster {
    /// Node 1 founds it, with a topic that it has already; the others are taken in.
    fn new(seed: u64) -> Self {
        let seats = (1..=3).map(|id| Seat {
            id: NodeId(id),
            world: World::empty(),
            log: None,
            copy: Metadata::default(),
            answers: BTreeMap::new(),
            trouble: None,
        });
        let mut cluster = Self {
            random: Random::with_seed(seed),
            seats: seats.collect(),
            letters: Vec::new(),
            tokens: 0,
        };
        cluster.seats.iter_mut().for_each(|seat| seat.start(seed));
        let first = &mut cluster.seats[0];
        let mut directory = first.world.disk.directory(BlockPool::default(), None);
        let journal = &mut first.world.journal;
        let mut archive = MetadataLog::open(journal, &mut directory).expect("it is readable");
        let shards = vec![ShardId(0)];
        for command in [
            Command::RegisterNode {
                node: NodeId(1),
                shards,
            },
            create("before", 1),
        ] {
            assert!(archive.propose(journal, &command, ProposalToken(0)));
        }
        first.world.flush();
        assert_eq!(archive.settle(&mut first.world.journal).len(), 2);
        first.copy = archive.metadata().clone();
        let founded = QuorumLog::found(NodeId(1), archive, "c", &mut first.world.journal, seed);
        first.log = Some(founded.expect("there is room"));
        for (place, node) in [(1, NodeId(2)), (2, NodeId(3))] {
            cluster.until(|cluster| cluster.log(0).change_voters(VoterChange::Learner(node)));
            cluster.until(|cluster| cluster.log(place).last() > 0);
            cluster.until(|cluster| cluster.log(0).change_voters(VoterChange::Voter(node)));
        }
        cluster.until(|cluster| {
            cluster
                .seats
                .iter()
                .all(|seat| seat.copy.topic("before").is_some())
        });
        cluster
    }

    fn log(&mut self, seat: usize) -> &mut QuorumLog {
        self.seats[seat].log.as_mut().expect("it is up")
    }

    #[track_caller]
    fn until(&mut self, mut is_so: impl FnMut(&mut Self) -> bool) {
        for _ in 0..5_000 {
            if is_so(self) {
                return;
            }
            self.pass();
        }
        panic!("it does not come about");
    }

    fn pass(&mut self) {
        (0..self.seats.len()).for_each(|place| self.turn(place));
        let count = self.random.below(1 + self.letters.len() as u64) as usize;
        for (from, to, letter) in self.letters.drain(..count) {
            let seat = &mut self.seats[usize::from(to.0) - 1];
            if let Some(log) = &mut seat.log {
                assert_eq!(log.hear(from, &letter), Ok(()), "{from:?} to {to:?}");
            }
        }
    }

    fn turn(&mut self, place: usize) {
        let seat = &mut self.seats[place];
        let Some(log) = &mut seat.log else { return };
        if seat.trouble == Some(Trouble::Asleep) {
            return;
        }
        if self.random.one_in(5) {
            log.tick();
        }
        if self.random.one_in(2) && seat.trouble != Some(Trouble::Stalled) {
            seat.world.flush();
        }
        for Settlement { token, outcome } in log.settle(&mut seat.world.journal) {
            // A node that was taken in has got everything at once.
            if let Ok(change) = &outcome
                && change.version == seat.copy.version() + 1
            {
                seat.copy.apply_change(change);
            }
            if let Some(token) = token {
                let before = seat.answers.insert(token.0, outcome);
                assert!(before.is_none(), "answered twice: {token:?}");
            }
        }
        if seat.copy.version() != log.metadata().version() {
            seat.copy = log.metadata().clone();
        }
        let from = seat.id;
        let letters = log.letters().into_iter();
        let letters = letters.filter(|_| seat.trouble != Some(Trouble::Mute));
        self.letters
            .extend(letters.map(|(to, letter)| (from, to, letter)));
    }

    /// Lets all that is under way come to its end. Returns the leader, and the others in order.
    fn at_rest(&mut self) -> [usize; 3] {
        (0..200).for_each(|_| self.pass());
        let mut places = [0, 1, 2];
        places.sort_by_key(|place| !self.seats[*place].leads());
        assert!(self.log(places[0]).decides());
        places
    }

    fn propose(&mut self, seat: usize, command: &Command) -> u64 {
        self.tokens += 1;
        let token = ProposalToken(self.tokens);
        self.log(seat).propose(command, token);
        token.0
    }

    /// The power fails; the process starts again at once.
    fn restart(&mut self, place: usize) {
        let seed = self.random.next_u64();
        let seat = &mut self.seats[place];
        seat.log = None;
        seat.world.crash();
        seat.start(seed);
        seat.answers.clear();
        self.relink(place);
    }

    /// The links of a node are new, and what was on its way is lost.
    fn relink(&mut self, place: usize) {
        let id = self.seats[place].id;
        self.letters
            .retain(|(from, to, _)| *from != id && *to != id);
        for other in 0..self.seats.len() {
            if other != place {
                let peer = self.seats[other].id;
                self.log(other).link_began(id);
                self.log(place).link_began(peer);
            }
        }
    }
}

fn create(name: &str, id: u128) -> Command {
    Command::CreateTopic {
        name: name.to_owned(),
        id: Uuid::from_u128(1_000 + id),
        partitions: 1,
        placement: Placement::Spread,
        configs: Overrides::new(),
    }
}

#[test]
fn any_node_may_propose_and_hears_what_became_of_it() {
    let mut cluster = Cluster::new(1);

    let made = cluster.propose(1, &create("t", 5));
    cluster.until(|cluster| cluster.seats[1].answers.contains_key(&made));
    let again = cluster.propose(2, &create("t", 6));
    cluster.until(|cluster| cluster.seats[2].answers.contains_key(&again));

    assert!(cluster.seats[1].answers[&made].is_ok());
    let refusal = cluster.seats[2].answers[&again]
        .clone()
        .expect_err("there is such a topic");
    let name = "t".into();
    assert_eq!(refusal, super::super::Refusal::TopicExists { name });
}

/// The leader lives on, in the same term, and knows nothing of what was asked.
#[test]
fn what_was_on_its_way_to_the_leader_over_a_lost_link_is_asked_again() {
    let is_answered = |asks_once: bool| {
        let mut cluster = Cluster::new(4);
        let mut others = (0..3).filter(|place| !cluster.seats[*place].leads());
        let asker = others.next().expect("one leads");
        cluster.log(asker).asks_once = asks_once;

        let made = cluster.propose(asker, &create("t", 5));
        cluster.turn(asker);
        cluster.relink(asker);
        (0..1_000).for_each(|_| cluster.pass());

        cluster.seats[asker].answers.contains_key(&made)
    };

    assert!(is_answered(false));
    assert!(!is_answered(true), "the mistake was not noticed");
}

/// The leader runs an older version: for it, the command is of a kind that it has never heard of.
#[test]
fn what_only_a_newer_version_knows_is_refused_and_the_link_stays() {
    let mut cluster = Cluster::new(6);
    let mut others = (0..3).filter(|place| !cluster.seats[*place].leads());
    let asker = others.next().expect("one leads");
    let asked = cluster.propose(asker, &create("t", 5));
    while !cluster
        .letters
        .iter()
        .any(|(_, _, letter)| letter[0] == ASK)
    {
        cluster.turn(asker);
    }
    for (_, _, letter) in cluster.letters.iter_mut().filter(|it| it.2[0] == ASK) {
        letter.truncate(9);
        letter.extend_from_slice(br#"{"MoveTopic":{"to":"the moon"}}"#);
    }

    cluster.until(|cluster| cluster.seats[asker].answers.contains_key(&asked));

    let answer = cluster.seats[asker].answers[&asked].clone();
    let refusal = answer.expect_err("nobody knows how");
    assert!(
        matches!(refusal, super::super::Refusal::NotPossible { .. }),
        "{refusal:?}"
    );
}

/// The next leader's first entry has the version of the change that was never decided.
#[test]
fn a_refusal_that_rests_on_what_a_deposed_leader_only_proposed_is_told_to_nobody() {
    let mut cluster = Cluster::new(7);
    assert_eq!(cluster.at_rest()[0], 0, "the founder leads");
    cluster.seats[0].trouble = Some(Trouble::Mute);
    let asked = [5, 6].map(|id| cluster.propose(0, &create("t", id)));
    cluster.until(|cluster| cluster.seats[1..].iter().any(Seat::leads));

    cluster.seats[0].trouble = None;
    cluster.until(|cluster| cluster.seats[0].answers.len() == asked.len());

    let [first, second] = asked.map(|token| cluster.seats[0].answers[&token].clone());
    assert!(first.is_ok(), "{first:?}");
    let is_odd = matches!(second, Err(super::super::Refusal::NotPossible { .. }));
    assert!(second.is_err() && !is_odd, "{second:?}");
}

/// Whatever fails, a topic that was made stays, no proposal is answered twice, and all agree.
#[test]
fn nothing_decided_is_lost_while_one_node_after_the_other_loses_its_power() {
    for seed in 0..12 {
        let mut cluster = Cluster::new(seed);
        let mut made = Vec::new();
        for number in 0..40 {
            let seat = cluster.random.below(3) as usize;
            let name = format!("topic-{number}");
            let token = cluster.propose(seat, &create(&name, 100 + number));
            if cluster.random.one_in(4) {
                let victim = cluster.random.below(3) as usize;
                (0..cluster.random.below(40)).for_each(|_| cluster.pass());
                cluster.restart(victim);
                if victim == seat {
                    continue;
                }
            }
            cluster.until(|cluster| cluster.seats[seat].answers.contains_key(&token));
            assert!(cluster.seats[seat].answers[&token].is_ok(), "seed {seed}");
            made.push(name);
        }

        cluster.until(|cluster| {
            let first = cluster.seats[0].copy.version();
            cluster
                .seats
                .iter()
                .all(|seat| seat.copy.version() == first)
        });
        for seat in &cluster.seats {
            assert_eq!(seat.copy, cluster.seats[0].copy, "seed {seed}");
            let is_there = |name: &String| seat.copy.topic(name).is_some();
            assert!(made.iter().all(is_there), "seed {seed}: {made:?}");
        }
    }
}

#[test]
fn the_quorums_stream_begins_anew_when_it_is_long() {
    let mut cluster = Cluster::new(3);
    let long = "x".repeat(200_000);
    for number in 0..12 {
        let configs = Overrides::from([("compression.type".to_owned(), "gzip".to_owned())]);
        let scope = crate::cluster::BrokerScope::Node(NodeId(number));
        let configs = configs
            .into_iter()
            .chain([("k".to_owned(), long.clone())])
            .collect();
        let command = Command::AlterBrokerConfig { scope, configs };
        let token = cluster.propose(0, &command);
        cluster.until(|cluster| cluster.seats[0].answers.contains_key(&token));
    }
    cluster.until(|cluster| {
        let range = cluster.seats[1].world.journal.range(StreamId::QUORUM);
        range.is_some_and(|(first, _)| first > Index(0))
    });

    cluster.restart(1);
    let made = cluster.propose(1, &create("after", 5));
    cluster.until(|cluster| cluster.seats[1].answers.contains_key(&made));
    assert!(cluster.seats[1].answers[&made].is_ok());
}

/// True if the story ends so with the bug, and not without it.
fn is_only_with(bug: &'static str, story: impl Fn() -> bool) -> bool {
    assert!(!story(), "it happens without the bug: {bug}");
    let _planted = plant(bug);
    story()
}

#[test]
fn nobody_leads_by_a_vote_that_is_not_on_the_voters_disk() {
    let leads_early = || {
        let mut cluster = Cluster::new(7);
        let [former, candidate, voter] = cluster.at_rest();
        cluster.seats[voter].trouble = Some(Trouble::Stalled);

        cluster.seats[former].log = None;
        let gone = cluster.seats[former].id;
        cluster.log(voter).leader_is_gone(gone);
        cluster.log(candidate).leader_is_gone(gone);
        let has_led = (0..500).any(|_| {
            cluster.pass();
            cluster.seats.iter().any(Seat::leads)
        });

        cluster.seats[voter].trouble = None;
        cluster.until(|cluster| cluster.seats.iter().any(Seat::leads));
        has_led
    };

    assert!(is_only_with("vote not flushed", leads_early));
}

/// One node is down, so that the leader's disk is the second of three.
#[test]
fn a_leader_counts_itself_for_an_entry_only_once_that_is_on_its_disk() {
    let answers_early = || {
        let mut cluster = Cluster::new(8);
        let [leader, _, down] = cluster.at_rest();
        cluster.seats[down].log = None;
        cluster.seats[leader].trouble = Some(Trouble::Stalled);

        let made = cluster.propose(leader, &create("t", 5));
        (0..200).for_each(|_| cluster.pass());
        let is_answered = cluster.seats[leader].answers.contains_key(&made);

        cluster.seats[leader].trouble = None;
        cluster.until(|cluster| cluster.seats[leader].answers.contains_key(&made));
        is_answered
    };

    assert!(is_only_with("commit without own flush", answers_early));
}

/// Each node writes snapshots of its own, and only of what is decided: so a leader's is as good
/// after it was deposed as before, and parts need not say whose they are.
#[test]
fn a_leader_that_is_deposed_within_a_snapshot_keeps_nothing_that_was_not_decided() {
    let mut cluster = Cluster::new(9);
    let [leader, other, _] = cluster.at_rest();
    // Three parts, and too little for a snapshot to be due.
    for number in 0..600 {
        let topic = create(&format!("topic-{number}"), 100 + number);
        assert!(cluster.log(leader).decree(&topic));
    }
    cluster.at_rest();
    let kept = |cluster: &Cluster| {
        let seat = &cluster.seats[leader];
        let range = seat.world.journal.range(StreamId::METADATA);
        let (first, end) = range.expect("it has some");
        (first, end.0 - seat.copy.version() as i64)
    };
    let (first, no_parts) = kept(&cluster);
    // With this it is.
    let scope = crate::cluster::BrokerScope::Cluster;
    let configs = Overrides::from([("k".to_owned(), "x".repeat(200_000))]);
    cluster.propose(leader, &Command::AlterBrokerConfig { scope, configs });
    cluster.turn(leader);

    cluster.seats[leader].trouble = Some(Trouble::Mute);
    assert!(cluster.log(leader).decree(&create("a-ghost", 5)));
    cluster.until(|cluster| kept(cluster).1 > no_parts);
    cluster.seats[leader].trouble = Some(Trouble::Asleep);
    assert!(cluster.seats[leader].leads());
    let made = cluster.propose(other, &create("later", 6));
    cluster.until(|cluster| cluster.seats[other].answers.contains_key(&made));
    assert!(!cluster.seats[leader].leads());
    assert_eq!(kept(&cluster), (first, no_parts + 1), "one part is written");
    cluster.seats[leader].trouble = None;
    cluster.at_rest();
    assert!(kept(&cluster).0 > first, "a start needs the snapshot");
    cluster.restart(leader);

    let loaded = &cluster.seats[leader].copy;
    assert!(loaded.topic("a-ghost").is_none() && loaded.topic("later").is_some());
    assert_eq!(*loaded, cluster.seats[other].copy);
}
