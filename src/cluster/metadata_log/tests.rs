use super::*;
use crate::{Placement, Uuid};
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::Overrides;
use thalweg_log::test_world::World;
use thalweg_runtime::BlockPool;

/// Shard 0 with its metadata log, on a simulated disk.
struct Fixture {
    world: World,
    log: MetadataLog,
    /// The metadata as published to the shards.
    copy: Metadata,
    next: u64,
    refused: Vec<(u64, Refusal)>,
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::empty();
        let log = open(&mut world);
        let mut fixture = Self {
            world,
            log,
            copy: Metadata::default(),
            next: 0,
            refused: Vec::new(),
        };
        let (node, shards) = (NodeId(1), vec![ShardId(0), ShardId(1)]);
        fixture.propose(Command::RegisterNode { node, shards });
        fixture
    }

    fn propose(&mut self, command: Command) -> u64 {
        self.next += 1;
        let token = ProposalToken(self.next);
        while !self.log.propose(&mut self.world.journal, &command, token) {
            self.world.flush();
        }
        self.next
    }

    fn create(&mut self, name: &str) -> u64 {
        let id = Uuid::from_u128(1_000 + u128::from(self.next));
        self.propose(Command::CreateTopic {
            name: name.to_string(),
            id,
            partitions: 3,
            placement: Placement::Spread,
            configs: Overrides::new(),
        })
    }

    /// Applies completed proposals, and returns their tokens.
    fn settle(&mut self) -> Vec<u64> {
        let settled = self.log.settle(&mut self.world.journal);
        let mut answered = Vec::new();
        for Settlement { token, outcome } in settled {
            let token = token.expect("it was proposed here");
            answered.push(token.0);
            match outcome {
                Ok(change) => self.copy.apply_change(&change),
                Err(refusal) => self.refused.push((token.0, refusal)),
            }
        }
        answered
    }

    fn flush(&mut self) -> Vec<u64> {
        self.world.flush();
        self.settle()
    }

    fn crash(&mut self) {
        self.world.crash();
        self.log = open(&mut self.world);
    }
}

fn open(world: &mut World) -> MetadataLog {
    let mut directory = world.disk.directory(BlockPool::default(), None);
    MetadataLog::open(&mut world.journal, &mut directory).expect("the metadata is readable")
}

#[test]
fn a_proposal_is_answered_when_it_is_durable_and_not_before() {
    let mut fixture = Fixture::new();

    let created = fixture.create("t");
    assert!(fixture.settle().is_empty());
    assert!(fixture.copy.topic("t").is_none());

    assert!(fixture.flush().contains(&created));
    assert!(fixture.copy.topic("t").is_some());
    assert_eq!(&fixture.copy, fixture.log.metadata());
}

#[test]
fn a_rejection_waits_until_the_change_it_depends_on_is_durable() {
    let mut fixture = Fixture::new();
    fixture.flush();
    let first = fixture.create("t");

    let second = fixture.create("t");
    assert!(fixture.settle().is_empty());

    assert_eq!(fixture.flush(), [first, second]);
    let exists = Refusal::TopicExists { name: "t".into() };
    assert_eq!(fixture.refused, [(second, exists)]);
    let third = fixture.create("t");
    assert_eq!(fixture.settle(), [third]);
}

#[test]
fn acknowledged_changes_survive_a_power_cut() {
    let mut fixture = Fixture::new();
    for n in 0..50 {
        fixture.create(&format!("t{n}"));
        if n % 7 == 0 {
            fixture.flush();
        }
    }
    fixture.flush();

    fixture.crash();

    assert_eq!(fixture.log.metadata(), &fixture.copy);
    fixture.create("another");
    fixture.flush();
    assert_eq!(fixture.log.metadata(), &fixture.copy);
    assert_eq!(fixture.copy.topic_count(), 51);
}

#[test]
fn snapshots_keep_the_log_short_and_lose_nothing() {
    let mut fixture = Fixture::new();
    let long = "x".repeat(200);
    for n in 0..9_000_i64 {
        match n % 3 {
            0 => fixture.create(&format!("{long}{}", n % 1_500)),
            _ => fixture.propose(Command::NoteRetentionClock { at: WallMs(n) }),
        };
        if n % 100 == 0 {
            fixture.flush();
        }
        if n % 2_500 == 0 {
            fixture.crash();
        }
    }
    fixture.flush();
    fixture.flush();

    let (first, _) = fixture
        .world
        .journal
        .range(StreamId::METADATA)
        .expect("a log");
    assert!(first.0 > 0, "no snapshot was taken");
    fixture.crash();
    assert_eq!(fixture.log.metadata(), &fixture.copy);
    assert_eq!(fixture.copy.topic_count(), 500);
    assert_eq!(fixture.copy.retention_clock(), Some(WallMs(8_999)));
}

#[test]
fn a_failed_journal_completes_no_pending_proposal_and_returns_the_tokens() {
    let mut fixture = Fixture::new();
    fixture.flush();
    let mut faults = thalweg_runtime::sim::DiskFaults::NONE;
    (faults.write_error, faults.flush_error) = (1, 1);
    fixture.world.disk.set_faults(faults);

    let created = fixture.create("t");
    fixture.world.step();
    fixture.world.step();

    assert!(fixture.world.journal.failure().is_some());
    assert!(fixture.settle().is_empty());
    assert_eq!(fixture.log.abandon(), [ProposalToken(created)]);
    let refused = fixture.create("u");
    assert_eq!(fixture.settle(), [refused]);
    assert_eq!(
        fixture.refused,
        [(refused, Refusal::Journal(JournalError::Stopped))]
    );
    assert!(fixture.copy.topic("t").is_none());
}

#[test]
fn a_power_cut_between_the_parts_of_a_snapshot_loses_nothing() {
    let mut fixture = Fixture::new();
    let mut cuts = 0;
    for n in 0..3_000 {
        fixture.create(&format!("t{n}"));
        if n % 8 == 0 {
            fixture.flush();
        }
        if n % 8 == 0 && fixture.log.snapshot.is_some() && n % 24 == 0 {
            cuts += 1;
            fixture.crash();
            // Not `assert_eq`, which would print thousands of topics.
            assert!(fixture.log.metadata() == &fixture.copy, "after {n}");
        }
    }
    fixture.flush();
    for _ in 0..20 {
        fixture.create("t0");
        fixture.flush();
    }

    assert!(cuts > 3, "{cuts} cuts");
    assert!(fixture.log.snapshot.is_none());
    let (first, _) = fixture
        .world
        .journal
        .range(StreamId::METADATA)
        .expect("a log");
    assert!(first.0 > 0, "no snapshot was finished");
    fixture.crash();
    assert!(fixture.log.metadata() == &fixture.copy);
    assert_eq!(fixture.copy.topic_count(), 3_000);
}
