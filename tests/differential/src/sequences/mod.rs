//! Seeded random sequences for share groups, consumer groups, streams groups and transactions.
//!
//! A seed determines a list of steps, which is played on each broker. Only what an application can
//! observe is compared (`outcome`), not the broker's free choices, such as epochs or which member
//! gets which partition. No step relies on elapsed time: each waits for a condition, and a timeout
//! is short only during the step that provokes it.
//!
//! To add a kind of step, add a variant of `Step` in `shares`, `groups` or `transactions`, with a
//! line in `generate` and one in `play`. That changes the steps of every seed of that kind.

pub mod client;
pub mod draw;
mod groups;
mod heartbeats;
mod listed;
mod membership;
mod offsets;
mod outcome;
mod producer;
mod share_session;
mod share_workers;
mod shares;
mod topics;
mod transactions;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use thalweg_base::random::Random;

use client::{Client, Fallible};
use heartbeats::Protocol;
use listed::LISTED;
use outcome::{Mismatch, Outcome, is_kafka_silent, mismatches};

/// The seeds of a default run, along with `REGRESSION_SEEDS` and those of the listed differences.
const DEFAULT_SEEDS: Range<u64> = 0..28;

/// Seeds that have found a bug.
const REGRESSION_SEEDS: [u64; 3] = [1028, 1134, 1486];

/// How many seeds are played at once, so that their waiting overlaps.
const CONCURRENCY: usize = 12;

/// The maximum number of attempts on Kafka, whose responses can be transient (see `retry`). Thalweg
/// gets only one attempt.
const KAFKA_ATTEMPTS: u32 = 3;

/// The indexes of the listed differences that a seed hit, or `None` if the seed failed.
type Verdict = Option<BTreeSet<usize>>;

/// Plays the steps of one kind of sequence on one broker.
trait Player {
    type Step: Debug + Sync;

    fn play(&mut self, step: &Self::Step, outcome: &mut Outcome) -> Fallible;
    fn clean_up(&mut self) -> Fallible;
}

pub struct Sequences {
    /// Kafka's address, then ours.
    pub addresses: [SocketAddr; 2],
    /// Milliseconds since 1970.
    pub now: i64,
    /// Prints the steps and outcomes of seeds that pass, too.
    pub show_answers: bool,
}

pub fn default_seeds() -> Vec<u64> {
    let seeds = DEFAULT_SEEDS
        .chain(REGRESSION_SEEDS)
        .chain(LISTED.iter().map(|it| it.seed));
    Vec::from_iter(seeds.collect::<BTreeSet<_>>())
}

impl Sequences {
    /// Plays the seeds, prints those that fail, and returns whether all passed.
    pub fn run(&self, seeds: Vec<u64>) -> bool {
        let started = Instant::now();
        let queue = Mutex::new(seeds.into_iter());
        let next = || queue.lock().ok()?.next();
        let work = || Vec::from_iter(std::iter::from_fn(next).map(|it| (it, self.run_seed(it))));
        let verdicts: Vec<(u64, Verdict)> = thread::scope(|scope| {
            let workers: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(work)).collect();
            let results = workers.into_iter().map(|it| it.join());
            (results.flat_map(|it| it.expect("sequences do not panic"))).collect()
        });
        let failed = verdicts.iter().filter(|it| it.1.is_none());
        let failed: BTreeSet<u64> = failed.map(|it| it.0).collect();
        let mut passed = failed.is_empty();
        for (index, listed) in LISTED.iter().enumerate() {
            let is_without = |met: &BTreeSet<usize>| !met.contains(&index);
            let mut of_seed = verdicts.iter().filter(|it| it.0 == listed.seed);
            if of_seed.any(|it| it.1.as_ref().is_some_and(is_without)) {
                println!("GONE     seed {}: {}", listed.seed, listed.why);
                passed = false;
            }
        }
        println!(
            "differential: {} random sequences in {:.0?}; failed seeds: {failed:?}",
            verdicts.len(),
            started.elapsed(),
        );
        passed
    }

    /// Runs one seed. The kind of sequence rotates, so any four consecutive seeds cover all kinds.
    fn run_seed(&self, seed: u64) -> Verdict {
        let random = &mut Random::with_seed(seed);
        let protocol = match seed % 4 {
            0 => {
                let steps = shares::generate(random);
                return self.compare(seed, "Share", &steps, shares::SharePlayer::new);
            }
            1 => Protocol::Consumer {
                assignor: draw::pick(random, &["uniform", "uniform", "range"]),
            },
            2 => Protocol::Streams,
            _ => {
                let steps = transactions::generate(random);
                let new = |client| Ok(transactions::TransactionPlayer::new(client));
                return self.compare(seed, "Transactions", &steps, new);
            }
        };
        let steps = groups::generate(random, protocol);
        let new = |client| groups::GroupPlayer::new(client, protocol);
        self.compare(seed, &format!("{protocol:?}"), &steps, new)
    }

    fn compare<P: Player>(
        &self,
        seed: u64,
        kind: &str,
        steps: &[P::Step],
        new: impl Fn(Client) -> Fallible<P> + Sync,
    ) -> Verdict {
        let play_on = |address: SocketAddr, attempt: u32| {
            let prefix = format!("seed{seed}-{}-{attempt}", self.now);
            let client = Client::connect(address, prefix, self.now);
            play(client.and_then(&new), steps)
        };
        let (mut kafka, ours) = thread::scope(|scope| {
            let kafka = scope.spawn(|| play_on(self.addresses[0], 1));
            let ours = play_on(self.addresses[1], 1);
            (kafka.join().expect("sequences do not panic"), ours)
        });
        let listed = |it: &Mismatch| listed::find(&format!("{kind} {:?}", steps[it.step]), it);
        let mut attempt = 1;
        loop {
            let found = mismatches(&kafka, &ours);
            let Some(first) = found.iter().find(|it| listed(it).is_none()) else {
                if self.show_answers {
                    println!("seed     {seed}, {kind}\n{}", trace(steps, &kafka, &found));
                }
                return found.iter().map(listed).collect();
            };
            if attempt == KAFKA_ATTEMPTS && is_kafka_silent(first, &ours) {
                println!("SILENT   seed {seed}, {kind}: not compared from {first:?} on");
                return Some(found.iter().filter_map(listed).collect());
            }
            if attempt == KAFKA_ATTEMPTS {
                let trace = trace(&steps[..=first.step], &kafka, &found);
                let alone = format!("--first-seed {seed} --seeds 1");
                println!("FAILED   seed {seed}, {kind}; to run it alone: {alone}\n{trace}");
                return None;
            }
            println!("AGAIN    seed {seed}, {kind}, on Kafka: {first:?}");
            attempt += 1;
            kafka = play_on(self.addresses[0], attempt);
        }
    }
}

/// Plays the steps and returns their outcomes, up to the first that stops the sequence.
fn play<P: Player>(mut player: Fallible<P>, steps: &[P::Step]) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let mut outcome = Outcome::default();
        let played = player
            .as_mut()
            .map_err(|why| why.clone())
            .and_then(|player| {
                player.play(step, &mut outcome)?;
                if index + 1 == steps.len() {
                    player.clean_up()
                } else {
                    Ok(())
                }
            });
        if let Err(why) = played {
            outcome.stop(why);
        }
        outcomes.push(outcome);
        if outcomes[index].is_stopped() {
            break;
        }
    }
    outcomes
}

/// Formats each step with Kafka's outcome, followed by the observations that differ.
fn trace(steps: &[impl Debug], kafka: &[Outcome], found: &[Mismatch]) -> String {
    let mut text = String::new();
    for (index, (step, outcome)) in steps.iter().zip(kafka).enumerate() {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {index:3} {step:?}  {outcome}");
        for it in found.iter().filter(|it| it.step == index) {
            let (name, kafka, ours) = (&it.name, &it.kafka, &it.ours);
            let _ = writeln!(
                text,
                "  DIFFERS {step:?}: {name}: kafka {kafka}, thalweg {ours}"
            );
        }
    }
    text
}
