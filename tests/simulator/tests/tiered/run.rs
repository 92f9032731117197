//! One seed: rounds of clients beside random faults, each followed by a check of the whole log.

use super::clients::Clients;
use super::ledger::{Ledger, Retention};
use super::world::{TIERED, TOPIC, World};
use simulator::cluster::chance::env_number;
use simulator::cluster::transactions::{self, Transactor};
use thalweg_base::Span;
use thalweg_base::random::Random;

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
    /// Whether `TOPIC` is tiered yet.
    pub is_tiered: bool,
    /// Whether a copy was damaged or wiped in this round. A second loss could take the last one.
    pub has_lost_copy: bool,
    /// The nodes that have another bucket, or none.
    pub misconfigured: Vec<usize>,
    events: Vec<String>,
    has_passed: bool,
}

impl Run {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::with_seed(seed).fork(21);
        let nodes = [1, 3, 3, 4][random.below(4) as usize];
        let shards = Vec::from_iter((0..nodes).map(|_| 1 + u16::from(random.one_in(3))));
        let mut world = World::down(seed, &shards);
        world.settle();
        let (retention, limit) = match random.below(4) {
            0 => (Retention::Ms(16_000), ("retention.ms", "16000")),
            1 => (Retention::Bytes(200_000), ("retention.bytes", "200000")),
            _ => (Retention::Unlimited, ("retention.bytes", "-1")),
        };
        // Otherwise the topic is tiered later, when some of its records are already deleted.
        let is_tiered = !random.one_in(3);
        let is_set = |key| key != limit.0 && (is_tiered || key != TIERED[0].0);
        let configs = TIERED.into_iter().filter(|it| is_set(it.0)).chain([limit]);
        world.create(TOPIC, PARTITIONS, &Vec::from_iter(configs));
        world.create(transactions::TOPIC, transactions::PARTITIONS, &TIERED);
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
            transactor: Transactor::new(fork(), seed % 2 == 1),
            events: vec![format!("shards {shards:?}, {retention:?}")],
            world,
            random,
            silent_steps: 0,
            retention,
            is_tiered,
            has_lost_copy: false,
            misconfigured: Vec::new(),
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
        self.verify_bucket();
        self.verify_loss_of_an_object();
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
