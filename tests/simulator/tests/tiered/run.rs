//! One seed: rounds of clients beside random faults, each followed by a check of the whole log.

use super::clients::Clients;
use super::disks;
use super::ledger::{Ledger, Retention};
use super::world::{TIERED, TOPIC, World};
use simulator::cluster::chance::env_number;
use simulator::cluster::transactions::{self, Transactor};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Span};

pub const PARTITIONS: i32 = 2;
const STEP: Span = Span::millis(25);
const ROUNDS: usize = 2;
/// A round has five retention checks.
const STEPS_PER_ROUND: usize = 1_000;
/// Faults are this much more likely while objects are written or deleted.
const BUSY_DRAWS: usize = 5;

pub struct Run {
    pub world: World,
    pub random: Random,
    /// The partitions of `TOPIC`, and then those of the transactions.
    pub clients: Vec<Clients>,
    pub transactor: Transactor,
    /// The steps for which the transactional producer stays silent.
    pub silent_steps: u64,
    pub retention: Retention,
    /// Whether `TOPIC` is to become tiered in the first round.
    pub awaits_tiering: bool,
    /// Whether a copy was damaged or wiped in this round. A second loss could take the last one.
    pub has_lost_copy: bool,
    /// The nodes that have another bucket, or none.
    pub misconfigured: Vec<usize>,
    /// Whether the store hides objects, returns short listings, and is swapped.
    pub store_lies: bool,
    events: Vec<String>,
    has_passed: bool,
}

/// Draws the shard count of each node.
fn draw_shards(random: &mut Random) -> Vec<u16> {
    let nodes = [1, 3, 3, 4][random.below(4) as usize];
    (0..nodes)
        .map(|_| 1 + u16::from(random.one_in(3)))
        .collect()
}

impl Run {
    /// Starts a run in which both topics are tiered.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::with_seed(seed).fork(21);
        let mut world = World::down(seed, &draw_shards(&mut random));
        world.settle();
        let (retention, limit) = match random.below(4) {
            0 => (Retention::Ms(16_000), ("retention.ms", "16000")),
            1 => (Retention::Bytes(200_000), ("retention.bytes", "200000")),
            _ => (Retention::Unlimited, ("retention.bytes", "-1")),
        };
        // Some of the records are then already deleted when the topic is tiered.
        let awaits_tiering = random.one_in(3);
        let is_set = |key| key != limit.0 && !(awaits_tiering && key == TIERED[0].0);
        let configs = TIERED.into_iter().filter(|it| is_set(it.0)).chain([limit]);
        world.create(TOPIC, PARTITIONS, &Vec::from_iter(configs));
        world.create(transactions::TOPIC, transactions::PARTITIONS, &TIERED);
        let mut run = Self::of(world, retention, random);
        run.awaits_tiering = awaits_tiering;
        run.store_lies = !run.random.one_in(3);
        for clients in &mut run.clients[..PARTITIONS as usize] {
            clients.ledger.is_being_tiered = awaits_tiering;
        }
        run
    }

    /// Starts a run on small and unequal disks. `TOPIC` is untiered, and the transactions must be
    /// kept, on the disks or in the bucket.
    pub fn with_small_disks(seed: u64) -> Self {
        let mut random = Random::with_seed(seed).fork(22);
        let (shards, min_ms) = (draw_shards(&mut random), 500 + random.below(6_000));
        let mut world = World::down(seed, &shards);
        world.capacities =
            Vec::from_iter(shards.iter().map(|_| ByteCount::mib(12 + random.below(8))));
        world.cluster.broker_configs.extend([
            (disks::PERCENT, (5 + random.below(20)).to_string()),
            (disks::MIN_MS, min_ms.to_string()),
        ]);
        world.settle();
        world.create(TOPIC, PARTITIONS, &[]);
        let kept = &TIERED[random.below(2) as usize..2];
        world.create(transactions::TOPIC, transactions::PARTITIONS, kept);
        Self::of(world, Retention::Disk(min_ms.cast_signed()), random)
    }

    fn of(world: World, retention: Retention, mut random: Random) -> Self {
        let plain = (0..PARTITIONS).map(|it| Ledger::new((TOPIC, it), retention));
        let transactional = (0..transactions::PARTITIONS)
            .map(|it| Ledger::new((transactions::TOPIC, it), Retention::Unlimited));
        let mut fork = || Random::with_seed(random.next_u64());
        let clients = plain.chain(transactional).map(|ledger| {
            let writes = ledger.place.0 == TOPIC;
            Clients::new(ledger, writes, fork())
        });
        Self {
            clients: clients.collect(),
            transactor: Transactor::new(fork(), world.cluster.seed % 2 == 1),
            events: vec![format!("{} nodes, {retention:?}", world.cluster.nodes)],
            world,
            random,
            silent_steps: 0,
            retention,
            awaits_tiering: false,
            has_lost_copy: false,
            misconfigured: Vec::new(),
            store_lies: false,
            has_passed: false,
        }
    }

    pub fn run(mut self) {
        for round in 0..ROUNDS {
            let backup = (round == 0 && self.random.one_in(3)).then(|| self.back_up());
            self.run_round();
            self.verify();
            if let Some(backup) = backup {
                self.restore(backup);
            }
        }
        if let Retention::Disk(_) = self.retention {
            self.verify_disks();
        } else {
            self.verify_bucket();
            self.verify_loss_of_an_object();
            self.verify_starts_without_objects();
        }
        self.has_passed = true;
    }

    fn run_round(&mut self) {
        for _ in 0..STEPS_PER_ROUND {
            let objects = self.world.bucket.objects().len();
            self.step();
            let is_busy = self.world.bucket.objects().len() != objects;
            (0..if is_busy { BUSY_DRAWS } else { 1 }).for_each(|_| self.inject_faults());
        }
        self.clear_faults();
        let ends = Vec::from_iter(self.clients.iter().map(|it| it.ledger.end()));
        let ended = self.transactor.ended();
        for _ in 0..6_000 {
            self.step();
            let mut clients = self.clients.iter().zip(&ends).take(PARTITIONS as usize);
            if clients.all(|(it, end)| it.ledger.end() > end + 3)
                && self.transactor.ended() > ended + 1
                && self.transactor.is_idle()
            {
                return self.disconnect();
            }
        }
        panic!("never: all producers make progress");
    }

    pub fn step(&mut self) {
        self.world.cluster.advance(STEP);
        (self.clients.iter_mut()).for_each(|it| it.step(&mut self.world));
        match self.silent_steps {
            0 => self.transactor.step(&mut self.world.cluster),
            _ => self.silent_steps -= 1,
        }
    }

    pub fn disconnect(&mut self) {
        (self.clients.iter_mut()).for_each(|it| it.disconnect(&mut self.world));
    }

    pub fn log_event(&mut self, what: &str) {
        let time = self.world.cluster.net.now().0 / 1_000_000;
        self.events.push(format!("{time} ms: {what}"));
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if !self.has_passed || env_number("THALWEG_SIM_SEED").is_some() {
            self.log_event("the run ends");
            println!("{}", self.events.join("\n"));
        }
    }
}
