//! Reruns scripts with unlisted differences, because Kafka's responses can be transient, for
//! example while a coordinator loads. If only Kafka's responses change, the new ones count. Every
//! rerun is printed.

use crate::broker::Brokers;
use crate::compare::{ScriptId, compare};
use crate::listed::{Line, is_listed};
use crate::scripts::{Plan, ScriptResult, rerun};

const ATTEMPTS_MAX: u32 = 3;

pub fn settle(plan: &Plan, brokers: [&Brokers; 2], now: i64, results: &mut [[ScriptResult; 2]]) {
    for (scene, result) in plan.scripts.iter().zip(results) {
        let script = scene.id();
        for attempt in 1..=ATTEMPTS_MAX {
            if is_settled(&script, result, &plan.listed) {
                break;
            }
            let again = rerun(scene, brokers, now, attempt);
            match compare_runs(&script, result, &again) {
                Verdict::KafkaChanged => *result = again,
                Verdict::Stands(words) => {
                    println!(
                        "AGAIN    {} {} {}: {words}",
                        script.api, script.version, script.case
                    );
                    break;
                }
            }
            println!(
                "AGAIN    {} {} {}: Kafka answers differently than before, and that counts",
                script.api, script.version, script.case
            );
        }
    }
}

fn is_settled(script: &ScriptId, [kafka, ours]: &[ScriptResult; 2], listed: &[Line]) -> bool {
    let found = compare(script, &kafka.steps, &ours.steps);
    kafka.failed.is_none() && found.iter().all(|it| is_listed(it, listed))
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Kafka's responses changed on the rerun, and Thalweg's did not.
    KafkaChanged,
    /// The first result is reported, with this explanation.
    Stands(&'static str),
}

fn compare_runs(
    script: &ScriptId,
    first: &[ScriptResult; 2],
    again: &[ScriptResult; 2],
) -> Verdict {
    let changed = |side: usize| {
        let (first, again) = (&first[side], &again[side]);
        first.failed.is_some() != again.failed.is_some()
            || !compare(script, &first.steps, &again.steps).is_empty()
    };
    match (changed(0), changed(1)) {
        (true, false) => Verdict::KafkaChanged,
        (true, true) => Verdict::Stands("both answer differently than before"),
        (false, true) => Verdict::Stands("Thalweg answers differently than before"),
        (false, false) => Verdict::Stands("both answer the same again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Step, StepResult};
    use crate::tree::Node;

    fn performance(code: &str) -> ScriptResult {
        let step = Step {
            label: "asked".into(),
            result: StepResult::Reply(Node::parse(&format!("R {{ error_code: {code} }}"))),
            layout: None,
        };
        ScriptResult {
            steps: vec![step],
            failed: None,
        }
    }

    fn check(first: [&str; 2], again: [&str; 2], expected: Verdict) {
        let script = ScriptId {
            api: "JoinGroup".into(),
            version: 4,
            case: "case".into(),
        };
        let verdict = compare_runs(&script, &first.map(performance), &again.map(performance));
        assert_eq!(verdict, expected, "{first:?} then {again:?}");
    }

    #[test]
    fn only_a_change_of_kafkas_alone_counts() {
        check(["14", "0"], ["0", "0"], Verdict::KafkaChanged);
        check(
            ["0", "14"],
            ["0", "0"],
            Verdict::Stands("Thalweg answers differently than before"),
        );
        check(
            ["14", "5"],
            ["0", "0"],
            Verdict::Stands("both answer differently than before"),
        );
        check(
            ["14", "0"],
            ["14", "0"],
            Verdict::Stands("both answer the same again"),
        );
    }
}
