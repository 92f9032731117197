//! What an application observed in one step, and where two brokers first differ.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use crate::connection::NoResponse;

/// The observations of one step, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome(BTreeMap<String, Observation>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Observation {
    value: String,
    /// Whether the observation may be absent because of a free choice, such as the assignment.
    is_optional: bool,
}

/// An observation that differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The index of the step.
    pub step: usize,
    pub name: String,
    pub kafka: String,
    pub ours: String,
}

/// The name of the observation with which a sequence ends early.
const STOPPED: &str = "stopped";

impl Outcome {
    /// Records an observation that must be equal on both brokers.
    pub fn observe(&mut self, name: impl Into<String>, value: impl Debug) {
        self.insert(name.into(), format!("{value:?}"), false);
    }

    /// Records an observation that is compared only if it is made on both brokers.
    pub fn observe_optional(&mut self, name: impl Into<String>, value: impl Debug) {
        self.insert(name.into(), format!("{value:?}"), true);
    }

    pub fn stop(&mut self, why: String) {
        self.insert(STOPPED.into(), why, false);
    }

    pub fn is_stopped(&self) -> bool {
        self.0.contains_key(STOPPED)
    }

    fn insert(&mut self, name: String, value: String, is_optional: bool) {
        self.0.insert(name, Observation { value, is_optional });
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = (self.0.iter()).map(|(name, it)| format!("{name}: {}", it.value));
        f.write_str(&all.collect::<Vec<_>>().join("; "))
    }
}

/// Returns all differences in step order. A sequence that stopped early is a difference even if it
/// did so on both brokers, because its remaining steps were not compared.
pub fn mismatches(kafka: &[Outcome], ours: &[Outcome]) -> Vec<Mismatch> {
    let mut found = Vec::new();
    for (step, (kafka, ours)) in kafka.iter().zip(ours).enumerate() {
        let only_ours = ours.0.keys().filter(|name| !kafka.0.contains_key(*name));
        for name in kafka.0.keys().chain(only_ours) {
            let pair = [kafka.0.get(name), ours.0.get(name)];
            let agree = match pair {
                [Some(kafka), Some(ours)] => kafka.value == ours.value && name != STOPPED,
                _ => pair.iter().flatten().all(|it| it.is_optional),
            };
            if !agree {
                let [kafka, ours] = pair.map(|it| it.map_or("absent", |it| &it.value).to_string());
                found.push(Mismatch {
                    step,
                    name: name.clone(),
                    kafka,
                    ours,
                });
            }
        }
    }
    found
}

/// Returns true if the first mismatch is only that Kafka did not respond in time, while Thalweg
/// completed the sequence. Kafka sometimes does that to DeleteGroups for a share group of which a
/// topic was just deleted.
pub fn is_kafka_silent(first: &Mismatch, ours: &[Outcome]) -> bool {
    let silent = format!("{:?}", NoResponse::Silent);
    first.name == STOPPED && first.kafka.ends_with(&silent) && !ours.iter().any(Outcome::is_stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(kafka: fn(&mut Outcome), ours: fn(&mut Outcome), expected: &[&str]) {
        let [kafka, ours] = [kafka, ours].map(|observe| {
            let mut outcome = Outcome::default();
            observe(&mut outcome);
            [outcome]
        });

        let found = mismatches(&kafka, &ours).into_iter();

        let found = found.map(|it| format!("{} {} {}", it.name, it.kafka, it.ours));
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_different_or_missing_observation_is_a_mismatch() {
        check(|it| it.observe("a", 0), |it| it.observe("a", 0), &[]);
        check(|it| it.observe("a", 0), |it| it.observe("a", 1), &["a 0 1"]);
        check(|_| {}, |it| it.observe("a", 1), &["a absent 1"]);
    }

    #[test]
    fn an_optional_observation_is_compared_only_if_both_made_it() {
        let zero = |it: &mut Outcome| it.observe_optional("a", 0);

        check(zero, |_| {}, &[]);
        check(zero, |it| it.observe_optional("a", 1), &["a 0 1"]);
    }

    #[test]
    fn only_the_silence_of_kafka_alone_is_excused() {
        let stopped = |why: &str| {
            let mut outcome = Outcome::default();
            outcome.stop(format!("API 42: {why}"));
            [outcome]
        };
        let is_excused = |kafka: &[Outcome], ours: &[Outcome]| {
            is_kafka_silent(&mismatches(kafka, ours)[0], ours)
        };
        let complete = [Outcome::default()];

        assert!(is_excused(&stopped("Silent"), &complete));
        assert!(!is_excused(&stopped("Closed"), &complete));
        assert!(!is_excused(&complete, &stopped("Silent")));
        assert!(!is_excused(&stopped("Silent"), &stopped("Silent")));
    }

    #[test]
    fn a_stop_on_both_brokers_is_a_mismatch() {
        let stop = |it: &mut Outcome| it.stop("closed".into());

        check(stop, stop, &["stopped closed closed"]);
    }
}
