//! Reports unlisted differences, and listed ones that no longer occur.

use crate::compare::{Difference, ScriptId, compare};
use crate::error_messages;
use crate::listed::Line;
use crate::run::{Step, StepResult};
use crate::scripts::{Plan, ScriptResult};

pub struct Report {
    /// Whether all scripts were run, in which case every listed difference must have occurred.
    pub is_full_run: bool,
    pub show_listed: bool,
    pub show_answers: bool,
}

impl Report {
    /// Prints the report and returns whether the run passed.
    pub fn print(&self, plan: &Plan, results: &[[ScriptResult; 2]]) -> bool {
        let mut occurred = vec![0; plan.listed.len()];
        let (mut steps, mut unlisted, mut failed, mut bad_messages) = (0, 0, 0, 0);
        for (scene, [kafka, ours]) in plan.scripts.iter().zip(results) {
            let script = scene.id();
            for (side, result) in [("Kafka", kafka), ("Thalweg", ours)] {
                if let Some(why) = &result.failed {
                    println!("FAILED   {} on {side}: {why}", named(&script));
                    failed += 1;
                }
            }
            steps += kafka.steps.len().max(ours.steps.len());
            if self.show_answers {
                show(&script, kafka, ours);
            }
            for found in compare(&script, &kafka.steps, &ours.steps) {
                unlisted += usize::from(!self.match_listed(&found, &plan.listed, &mut occurred));
            }
            bad_messages += check_messages(&script, &ours.steps);
        }
        let gone = if self.is_full_run {
            gone(&plan.listed, &occurred)
        } else {
            0
        };
        for api in &plan.missing {
            println!("skipped  {api}: not advertised by both");
        }
        for name in &plan.uncovered {
            println!("UNASKED  {name}: advertised by both, and no script asks it");
        }
        println!(
            "differential: {} scripts, {steps} requests; {} listed differences, {unlisted} not \
             listed, {gone} listed but gone, {bad_messages} missing or unexpected error messages, \
             {failed} scripts failed",
            plan.scripts.len(),
            occurred.iter().sum::<usize>(),
        );
        let few = self.is_full_run && plan.scripts.len() < plan.scripts_min;
        if few {
            let at_least = plan.scripts_min;
            println!("TOO FEW  a whole run has at least {at_least} scripts");
        }
        unlisted == 0
            && gone == 0
            && bad_messages == 0
            && failed == 0
            && !few
            && plan.uncovered.is_empty()
    }

    /// Counts a difference against the first matching list entry. Returns false if it is unlisted.
    fn match_listed(&self, found: &Difference, listed: &[Line], occurred: &mut [usize]) -> bool {
        let mut known = false;
        for (line, count) in listed.iter().zip(occurred) {
            if line.covers(found) {
                *count += 1;
                known = true;
                if self.show_listed {
                    println!("listed   {found}\n         because {}", line.why);
                }
                break;
            }
        }
        if !known {
            println!("UNLISTED {found}");
        }
        known
    }
}

fn gone(listed: &[Line], occurred: &[usize]) -> usize {
    let never = listed
        .iter()
        .zip(occurred)
        .filter(|(_, count)| **count == 0);
    let mut gone = 0;
    for (line, _) in never {
        println!(
            "GONE     {} {}: {}: kafka {}, thalweg {}: {}",
            line.api, line.step, line.path, line.kafka, line.ours, line.why
        );
        gone += 1;
    }
    gone
}

fn check_messages(script: &ScriptId, ours: &[Step]) -> usize {
    let mut count = 0;
    for step in ours {
        let (StepResult::Reply(reply), Some(layout)) = (&step.result, step.layout) else {
            continue;
        };
        for offence in error_messages::violations(layout, reply) {
            println!("WORDS    {}/{}: {offence}", named(script), step.label);
            count += 1;
        }
    }
    count
}

fn show(script: &ScriptId, kafka: &ScriptResult, ours: &ScriptResult) {
    println!("script   {}", named(script));
    for (side, result) in [("kafka", kafka), ("thalweg", ours)] {
        for step in &result.steps {
            println!("  {side:8} {}: {:?}", step.label, step.result);
        }
    }
}

fn named(script: &ScriptId) -> String {
    format!("{} {} {}", script.api, script.version, script.case)
}
