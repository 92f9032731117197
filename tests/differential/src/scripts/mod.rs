//! The scripts: one file per family of APIs, a table of cases at its top.

mod any;
mod broker;
mod broker_configs;
mod cluster;
mod commits;
mod configs;
mod consumer_groups;
mod disabled;
mod dynamic_configs;
mod fetch;
mod groups;
pub mod helpers;
mod loggers;
mod newest;
mod nodes;
mod offsets;
mod produce;
mod security;
pub mod shares;
mod streams;
mod topics;
mod transactions;
mod transactions_v2;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use kafka_protocol::messages::ApiVersionsRequest;
use thalweg_wire::ApiKey;
use thalweg_wire::disabled::DisabledApi;
use thalweg_wire::versions::{self, Versions};

use crate::broker::Brokers;
use crate::compare::ScriptId;
use crate::connection::{Connection, Received};
use crate::listed::{self, Line};
use crate::run::{Outcome, Run, Step, Stop};

pub type Script = fn(&mut Run, i16) -> Outcome;

/// A script, run once for every version of its API that both brokers advertise.
#[derive(Clone, Copy)]
pub struct Case {
    pub api: ApiKey,
    pub name: &'static str,
    pub script: Script,
    /// The first API version that supports the case.
    pub since: i16,
    pub until: i16,
    /// Another API that must be advertised for the case to run.
    pub with: Option<ApiKey>,
    /// Whether the case changes shared broker state. Such cases run one at a time, after the
    /// others.
    pub exclusive: bool,
}

impl Case {
    pub const fn new(api: ApiKey, name: &'static str, script: Script) -> Self {
        Self {
            api,
            name,
            script,
            since: 0,
            until: i16::MAX,
            with: None,
            exclusive: false,
        }
    }

    pub const fn since(mut self, version: i16) -> Self {
        self.since = version;
        self
    }

    pub const fn with(mut self, other: ApiKey) -> Self {
        self.with = Some(other);
        self
    }

    pub const fn exclusive(mut self) -> Self {
        self.exclusive = true;
        self
    }

    pub const fn until(mut self, version: i16) -> Self {
        self.until = version;
        self
    }
}

/// The cases for a single broker.
const CASES: &[&[Case]] = &[
    any::CASES,
    broker::CASES,
    cluster::CASES,
    configs::CASES,
    loggers::CASES,
    broker_configs::CASES,
    disabled::CASES,
    dynamic_configs::CASES,
    topics::CASES,
    produce::CASES,
    fetch::CASES,
    offsets::CASES,
    groups::CASES,
    consumer_groups::CASES,
    commits::CASES,
    transactions::CASES,
    transactions_v2::CASES,
    newest::CASES,
    shares::CASES,
    streams::CASES,
    security::CASES,
];

/// The cases for a three-node cluster.
const CLUSTER_CASES: &[&[Case]] = &[nodes::CASES];

/// A case at one version.
#[derive(Clone, Copy)]
pub struct VersionedCase {
    case: Case,
    version: i16,
}

impl VersionedCase {
    pub fn id(&self) -> ScriptId {
        ScriptId {
            api: format!("{:?}", self.case.api),
            version: self.version,
            case: self.case.name.to_string(),
        }
    }

    /// Returns the prefix for topic and group names. `attempt` counts from 0.
    fn prefix(&self, attempt: u32) -> String {
        let Self { case, version } = self;
        let again = if attempt > 0 {
            format!("-{attempt}")
        } else {
            String::new()
        };
        format!("{:?}-{version}-{}{again}", case.api, case.name)
    }

    fn play(&self, addresses: &[SocketAddr], now: i64, attempt: u32) -> ScriptResult {
        let mut run = Run::new(addresses.to_vec(), self.prefix(attempt), now);
        let failed = match (self.case.script)(&mut run, self.version) {
            Ok(()) | Err(Stop::NoReply) => None,
            Err(Stop::Failed(why)) => Some(why),
        };
        ScriptResult {
            steps: run.steps,
            failed,
        }
    }
}

pub struct ScriptResult {
    pub steps: Vec<Step>,
    /// The setup error that stopped the script, if any.
    pub failed: Option<String>,
}

pub struct Plan {
    pub scripts: Vec<VersionedCase>,
    /// APIs with scripts that one of the two does not advertise.
    pub missing: Vec<String>,
    /// API versions that both brokers advertise and no script covers.
    pub uncovered: Vec<String>,
    /// The intended differences.
    pub listed: Vec<Line>,
    /// The minimum number of scripts in a full run, counting each case once per version.
    pub scripts_min: usize,
}

/// Plans every case at every version that both brokers advertise.
pub fn plan(kafka: &Brokers, ours: &Brokers, only: &[String]) -> Result<Plan, String> {
    let is_alone = ours.addresses().len() == 1;
    let (theirs, ours) = (advertised(kafka)?, advertised(ours)?);
    let mut plan = Plan {
        scripts: Vec::new(),
        missing: Vec::new(),
        uncovered: Vec::new(),
        listed: listed::lines(is_alone).collect(),
        scripts_min: if is_alone { 400 } else { 80 },
    };
    let cases = if is_alone { CASES } else { CLUSTER_CASES };
    let mut covered = BTreeSet::new();
    for case in cases.iter().copied().flatten() {
        let key = case.api as i16;
        let with = case.with.unwrap_or(case.api) as i16;
        let both = theirs.contains_key(&key) && ours.contains_key(&with);
        let Some(range) = ours.get(&key).filter(|_| both) else {
            let name = format!("{:?}", case.api);
            if !plan.missing.contains(&name) {
                plan.missing.push(name);
            }
            continue;
        };
        // Skip versions that are advertised only for old clients and cannot be encoded.
        let accepted = versions::find(key).map_or(*range, |api| api.accepted);
        let first = accepted.min.max(case.since);
        for version in first..=accepted.max.min(case.until) {
            let versioned = VersionedCase {
                case: *case,
                version,
            };
            covered.insert((key, version));
            let id = versioned.id();
            let name = format!("{} {version} {}", id.api, id.case);
            if only.is_empty() || only.iter().any(|part| name.contains(part)) {
                plan.scripts.push(versioned);
            }
        }
    }
    // Exclusive cases go last. The sort is stable.
    plan.scripts
        .sort_by_key(|versioned| versioned.case.exclusive);
    // Require full coverage only of a single broker. Cluster scripts test only what differs.
    let both = ours.iter().filter(|(key, _)| theirs.contains_key(key));
    for (key, range) in both.filter(|_| is_alone) {
        // `disabled` has the scripts of the APIs that are only refused, and the table of rights
        // sends all of them.
        if DisabledApi::find(*key).is_some() {
            continue;
        }
        let accepted = versions::find(*key).map_or(*range, |api| api.accepted);
        for version in accepted.min..=accepted.max {
            if !covered.contains(&(*key, version)) {
                let name = ApiKey::try_from(*key).map_or("?".into(), |api| format!("{api:?}"));
                plan.uncovered.push(format!("{name} {version}"));
            }
        }
    }
    Ok(plan)
}

fn advertised(broker: &Brokers) -> Result<BTreeMap<i16, Versions>, String> {
    let failed = |what: &str| format!("{:?} does not tell its versions: {what}", broker.side);
    let mut connection =
        Connection::open(broker.addresses()[0]).map_err(|e| failed(&e.to_string()))?;
    connection.send(&ApiVersionsRequest::default(), 0)?;
    match connection.receive::<ApiVersionsRequest>(0) {
        Ok(Received::Message(reply, _)) => {
            let rows = reply.api_keys.iter();
            let row = |row: &kafka_protocol::messages::api_versions_response::ApiVersion| {
                let range = Versions {
                    min: row.min_version,
                    max: row.max_version,
                };
                (row.api_key, range)
            };
            Ok(rows.map(row).collect())
        }
        _ => Err(failed("no reply")),
    }
}

/// The number of scripts run concurrently, so that their waits overlap.
const WORKERS: usize = 4;

/// Runs every script on both brokers in parallel.
pub fn play(plan: &Plan, brokers: [&Brokers; 2], now: i64) -> Vec<[ScriptResult; 2]> {
    let [kafka, ours] = brokers.map(Brokers::addresses);
    let (theirs, mine) = thread::scope(|scope| {
        let theirs = scope.spawn(|| play_all(&plan.scripts, &kafka, now));
        let mine = play_all(&plan.scripts, &ours, now);
        (theirs.join().expect("scripts do not panic"), mine)
    });
    let pairs = theirs.into_iter().zip(mine);
    pairs.map(|(theirs, mine)| [theirs, mine]).collect()
}

/// Runs one script again on both brokers, with new topic and group names.
pub fn rerun(
    versioned: &VersionedCase,
    brokers: [&Brokers; 2],
    now: i64,
    attempt: u32,
) -> [ScriptResult; 2] {
    brokers.map(|broker| versioned.play(&broker.addresses(), now, attempt))
}

fn play_all(scripts: &[VersionedCase], addresses: &[SocketAddr], now: i64) -> Vec<ScriptResult> {
    let together = scripts
        .iter()
        .filter(|versioned| !versioned.case.exclusive)
        .count();
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut played = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(versioned) = scripts[..together].get(at) else {
                return played;
            };
            played.push((at, versioned.play(addresses, now, 0)));
        }
    };
    let mut played: Vec<(usize, ScriptResult)> = thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|_| scope.spawn(worker)).collect();
        let played = workers
            .into_iter()
            .map(|it| it.join().expect("scripts do not panic"));
        played.flatten().collect()
    });
    played.sort_by_key(|(at, _)| *at);
    let played = played.into_iter().map(|(_, result)| result);
    let exclusive = scripts[together..].iter();
    played
        .chain(exclusive.map(|versioned| versioned.play(addresses, now, 0)))
        .collect()
}
