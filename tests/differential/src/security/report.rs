//! Compares the answers of both brokers, and reports the differences that are not listed.

use std::collections::{BTreeMap, BTreeSet};

use super::acls::Acl;
use super::answer::is_denial;
use super::case::{ADMIN, Case, Step};
use super::player::Played;
use super::table::FOR_EVERYONE;
use crate::compare::Difference;
use crate::listed::{Line, security_lines};

/// How many failing cases of one generator are printed in full.
const PRINTED_MAX: usize = 2;

/// What a run must have covered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    Any,
    /// Both outcomes of each API.
    Outcomes,
    /// Also this many combinations, and every listed difference.
    Full(usize),
}

/// What the cases of one generator gave.
#[derive(Default)]
struct Tally {
    /// The cases in which Kafka denied something, and those in which it denied nothing.
    denied: usize,
    allowed: usize,
    failed: usize,
}

pub struct Report {
    /// The intended differences, and how often each occurred.
    listed: Vec<(Line, usize)>,
    tallies: BTreeMap<(&'static str, &'static str), Tally>,
    /// The number of cases by users without special rights.
    combinations: usize,
    show_answers: bool,
}

impl Report {
    pub fn new(show_answers: bool) -> Self {
        Self {
            listed: security_lines().map(|line| (line, 0)).collect(),
            tallies: BTreeMap::new(),
            combinations: 0,
            show_answers,
        }
    }

    /// Compares a case. `origin` names its seed, and `acls` are those in force.
    pub fn add(&mut self, origin: &str, acls: &[Acl], case: &Case, played: [&[Played]; 2]) {
        self.combinations += usize::from(case.user != ADMIN);
        let mut found = differences(case, played);
        found.retain(|it| {
            let line = self.listed.iter_mut().find(|(line, _)| line.covers(it));
            line.map(|(_, count)| *count += 1).is_none()
        });
        let tally = self.tallies.entry((case.api, case.name)).or_default();
        if case.user != ADMIN {
            let mut fields = played[0].iter().flat_map(|it| &it.answer);
            let is_denied = fields.any(|(path, value)| is_denial(path, value));
            tally.denied += usize::from(is_denied);
            tally.allowed += usize::from(!is_denied);
        }
        tally.failed += usize::from(!found.is_empty());
        if self.show_answers || (!found.is_empty() && tally.failed <= PRINTED_MAX) {
            println!(
                "{origin}: {} {} {} by {}",
                case.api, case.version, case.name, case.user
            );
            print(acls, case, played, &found, self.show_answers);
        }
        for difference in found {
            println!("UNLISTED {origin}: {difference}");
        }
    }

    /// Prints the summary and returns whether the run passed.
    pub fn conclude(&self, coverage: Coverage) -> bool {
        let failed: usize = self.tallies.values().map(|it| it.failed).sum();
        let denied: usize = self.tallies.values().map(|it| it.denied).sum();
        let listed: usize = self.listed.iter().map(|(_, count)| count).sum();
        println!(
            "security: {} combinations, {denied} with a denial; {listed} listed differences; \
             {failed} cases with others",
            self.combinations
        );
        if coverage == Coverage::Any {
            return failed == 0;
        }
        let mut gaps = Vec::new();
        if let Coverage::Full(combinations_min) = coverage {
            if self.combinations < combinations_min {
                gaps.push(format!(
                    "TOO FEW  a whole run has at least {combinations_min} combinations"
                ));
            }
            for (line, _) in self.listed.iter().filter(|(_, count)| *count == 0) {
                gaps.push(format!("GONE     {line:?}"));
            }
        }
        for ((api, name), tally) in &self.tallies {
            // These leave out what is denied.
            let is_list = *name == "all" || *api == "DescribeCluster";
            let has_one_outcome = is_list || *name == FOR_EVERYONE;
            if (tally.denied == 0) != (tally.allowed == 0) && !has_one_outcome {
                gaps.push(format!("UNASKED  {api} {name}: always or never denied"));
            }
        }
        gaps.iter().for_each(|gap| println!("{gap}"));
        failed == 0 && gaps.is_empty()
    }
}

fn label(step: &Step) -> &str {
    match step {
        Step::Call(call) | Step::Until(call, _) => &call.label,
        Step::Token(_) => "a bare token",
        Step::Barrier | Step::Connect | Step::Disconnect(_) => "",
    }
}

fn differences(case: &Case, [kafka, ours]: [&[Played]; 2]) -> Vec<Difference> {
    let mut found = Vec::new();
    for (step, (kafka, ours)) in case.steps.iter().zip(kafka.iter().zip(ours)) {
        let answers = [&kafka.answer, &ours.answer];
        if answers[0] == answers[1] {
            continue;
        }
        let paths: BTreeSet<&String> = answers.iter().flat_map(|it| it.keys()).collect();
        let is_answered = answers.iter().all(|it| !it.contains_key("answer"));
        // An element that only one side has counts as one difference.
        let mut missing: Option<&str> = None;
        for path in paths
            .into_iter()
            .filter(|path| is_answered || *path == "answer")
        {
            let [kafka, ours] = answers.map(|it| it.get(path).map_or("absent", String::as_str));
            if kafka == ours || missing.is_some_and(|it| path.starts_with(it)) {
                continue;
            }
            missing = [kafka, ours].contains(&"present").then_some(path);
            found.push(Difference {
                api: case.api.to_string(),
                version: case.version,
                case: case.name.to_string(),
                step: label(step).to_string(),
                path: path.clone(),
                kafka: kafka.to_string(),
                ours: ours.to_string(),
            });
        }
    }
    found
}

fn print(acls: &[Acl], case: &Case, played: [&[Played]; 2], found: &[Difference], all: bool) {
    // Where few ACLs exist, those of other users matter to allow.everyone.if.no.acl.found.
    let is_relevant = |acl: &&Acl| acls.len() < 30 || [case.user, "*"].contains(&acl.user);
    for acl in acls.iter().filter(is_relevant) {
        println!("  acl      {acl}");
    }
    for (at, step) in case.steps.iter().enumerate() {
        let (Step::Call(call) | Step::Until(call, _)) = step else {
            continue;
        };
        if all || case.user != ADMIN || found.iter().any(|it| it.step == call.label) {
            println!(
                "  {}: {} {} {}",
                call.user, call.api, call.version, call.body
            );
            println!("    kafka   {}", played[0][at].response);
            println!("    thalweg {}", played[1][at].response);
        }
    }
}
