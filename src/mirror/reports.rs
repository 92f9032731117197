//! What `run` shows its operator: errors without repetition, the rate and the time left.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::copies::stopped;
use crate::selection::RunFlags;
use crate::state::RunErrors;
use crate::tasks::{Context, millis};
use crate::topics::{JUST_CREATED, Round};
use crate::{Notice, OnProgress, RunOptions, Snapshot, TopicState};
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

/// How long the same error is not shown again.
const REPEAT_AFTER: Span = Span::seconds(60);
/// The most different errors that are shown within that time.
const ERRORS_MAX: usize = 200;
/// The most errors of one activity, and the most waiting topics, that are shown at once.
const ALIKE_MAX: usize = 10;
/// The time over which the rate and the time left are measured.
const RATE_WINDOW: Span = Span::seconds(10);

pub const TOPICS: &str = "looking up topics";
const SETTINGS: &str = "following the source";
const GROUPS: &str = "copying groups";
/// The activities whose errors are stored for `status`, because no topic's state shows them.
const STORED: [&str; 3] = [TOPICS, SETTINGS, GROUPS];

pub struct Reports<'a> {
    context: Context<'a>,
    on_progress: OnProgress<'a>,
    /// When this process began.
    started_ms: i64,
    /// When each recent error was shown.
    shown: BTreeMap<String, Ticks>,
    /// The remarks of the last round, which are not shown again.
    remarks: BTreeSet<String>,
    /// Since when each activity has been failing.
    failing_since: BTreeMap<&'static str, Ticks>,
    /// The errors that were shown for the last attempt of each of `STORED`.
    current: BTreeMap<&'static str, Vec<String>>,
    /// The errors that this process has last stored.
    pub stored: Option<RunErrors>,
    /// When an offset was last copied, and how many had been by then.
    progressed: (Ticks, u64),
    /// The topics whose deletion on the source has been reported.
    deleted: BTreeSet<Arc<str>>,
    /// The topics with a retriable obstacle, and whether only the last round has seen it. That is
    /// no error, because every promotion passes through `read-only`.
    waiting: BTreeMap<Arc<str>, bool>,
    errors: u64,
    groups_copied_ms: Option<i64>,
    /// The time, the bytes copied and the lag of recent snapshots.
    samples: VecDeque<(Ticks, u64, Option<i64>)>,
}

impl<'a> Reports<'a> {
    pub fn new(context: Context<'a>, on_progress: OnProgress<'a>) -> Self {
        Self {
            on_progress,
            started_ms: context.net.wall_ms(),
            context,
            shown: BTreeMap::new(),
            remarks: BTreeSet::new(),
            failing_since: BTreeMap::new(),
            current: BTreeMap::new(),
            stored: None,
            progressed: (context.now(), 0),
            deleted: BTreeSet::new(),
            waiting: BTreeMap::new(),
            errors: 0,
            groups_copied_ms: None,
            samples: VecDeque::new(),
        }
    }

    /// Shows an error that occurs only once, however many others there are.
    pub fn error(&mut self, message: String) {
        self.errors += 1;
        self.shown.insert(message.clone(), self.context.now());
        self.context.net.notify(Notice::Error(message));
    }

    /// Shows an error unless it was shown recently.
    pub fn repeating_error(&mut self, message: String) {
        let now = self.context.now();
        if self.shown.len() >= ERRORS_MAX {
            self.shown.retain(|_, time| now.since(*time) < REPEAT_AFTER);
        }
        let is_recent = self
            .shown
            .get(&message)
            .is_some_and(|it| now.since(*it) < REPEAT_AFTER);
        if !is_recent && self.shown.len() < ERRORS_MAX {
            self.error(message);
        }
    }

    pub fn failure(&mut self, activity: &'static str, failure: Option<&Failure>) {
        self.failures(activity, failure.map_or(&[], std::slice::from_ref));
    }

    /// Shows the failures of an attempt. Retriable ones, as of a leader change, must recur first.
    fn failures(&mut self, activity: &'static str, failures: &[Failure]) {
        let now = self.context.now();
        let since = *self.failing_since.entry(activity).or_insert(now);
        if failures.is_empty() {
            self.failing_since.remove(activity);
        }
        let has_recurred = now.since(since) >= self.context.timing.checkpoint;
        let shown = failures
            .iter()
            .filter(|it| has_recurred || !it.is_retriable());
        let shown = first_few(
            shown
                .map(|it| format!("{activity}: {}", it.message))
                .collect(),
        );
        shown.iter().for_each(|it| self.repeating_error(it.clone()));
        if STORED.contains(&activity) {
            self.current.insert(activity, shown);
        }
    }

    /// Returns the current errors if they have changed, or if `status` would soon ignore them.
    pub fn errors_to_store(&self, options: &RunOptions) -> Option<RunErrors> {
        let errors = RunErrors {
            messages: self.current.values().flatten().cloned().collect(),
            time_ms: self.context.net.wall_ms(),
            flags: Some(RunFlags::of(options, self.started_ms)),
        };
        let is_stored = self.stored.as_ref().is_some_and(|it| {
            let is_recent =
                errors.time_ms.abs_diff(it.time_ms) < millis(self.context.timing.stale) / 3;
            it.messages == errors.messages && is_recent
        });
        (!is_stored).then_some(errors)
    }

    /// Describes an activity that has been failing for `Timing::command`, while nothing was copied.
    pub fn lasting_failure(&self) -> Option<Failure> {
        let is_long = |since: Ticks| self.context.now().since(since) > self.context.timing.command;
        let mut failing = self
            .failing_since
            .iter()
            .filter(|_| is_long(self.progressed.0));
        let (activity, _) = failing.find(|(_, since)| is_long(**since))?;
        Some(Failure::try_again(format!(
            "the copy has not caught up: {activity} keeps failing"
        )))
    }

    pub fn on_round(&mut self, round: &mut Round) {
        self.failures(SETTINGS, &round.errors);
        let waiting = round.obstacles.iter().filter(|it| it.1.is_retriable());
        let waiting = waiting.map(|(name, _)| (name.clone(), !self.waiting.contains_key(name)));
        self.waiting = waiting.collect();
        let earlier = std::mem::replace(&mut self.remarks, round.remarks.drain(..).collect());
        for remark in self.remarks.difference(&earlier) {
            self.context.info(remark);
        }
    }

    pub fn on_groups(&mut self, result: Result<Vec<Failure>, Failure>) {
        let failures = result.unwrap_or_else(|failure| vec![failure]);
        if failures.is_empty() {
            self.groups_copied_ms = Some(self.context.net.wall_ms());
        }
        self.failures(GROUPS, &failures);
    }

    /// Returns whether the message with which a topic was stopped is recent.
    fn has_shown_stop(&self, topic: &str) -> bool {
        let prefix = stopped(topic, "").message;
        let shown = self.shown.range(prefix.clone()..).next();
        let shown = shown.filter(|(message, _)| message.starts_with(&prefix));
        shown.is_some_and(|(_, time)| self.context.now().since(*time) < REPEAT_AFTER)
    }

    /// Completes a snapshot, and passes it on.
    pub fn progress(&mut self, mut snapshot: Snapshot) -> Snapshot {
        let now = self.context.now();
        let mut waiting = Vec::new();
        for topic in &snapshot.topics {
            let reason = topic.reason.as_deref().filter(|it| *it != JUST_CREATED);
            let name = &topic.name;
            match (topic.state, reason) {
                (_, None) => {}
                _ if self.waiting.get(name) == Some(&true) => {}
                (TopicState::SourceDeleted, Some(reason)) => {
                    if self.deleted.insert(name.clone()) {
                        self.error(format!("{name}: {reason}"));
                    }
                }
                (TopicState::Stopped, _) if self.has_shown_stop(name) => {}
                (TopicState::Stopped, Some(reason)) => {
                    self.repeating_error(format!("{name} is not copied: {reason}"))
                }
                (_, Some(reason)) => waiting.push(format!("{name} is waiting: {reason}")),
            }
        }
        first_few(waiting)
            .into_iter()
            .for_each(|it| self.repeating_error(it));
        if snapshot.offsets_copied != self.progressed.1 {
            self.progressed = (now, snapshot.offsets_copied);
        }
        match snapshot
            .topics
            .iter()
            .any(|it| it.state == TopicState::Waiting)
        {
            true => drop(self.failing_since.entry("copying a topic").or_insert(now)),
            false => drop(self.failing_since.remove("copying a topic")),
        }
        self.samples
            .push_back((now, snapshot.bytes_copied, snapshot.lag));
        while self.samples.len() > 2 && now.since(self.samples[0].0) > RATE_WINDOW {
            self.samples.pop_front();
        }
        let (first_at, first_bytes, _) = self.samples[0];
        let seconds = (now.since(first_at).0 as f64 / 1e9).max(f64::MIN_POSITIVE);
        snapshot.bytes_per_second = (snapshot.bytes_copied - first_bytes) as f64 / seconds;
        let earlier = self
            .samples
            .iter()
            .find_map(|(time, _, lag)| Some((*time, (*lag)?)));
        snapshot.time_left = earlier
            .zip(snapshot.lag)
            .and_then(|((time, earlier), lag)| time_left(earlier, lag, now.since(time)));
        (snapshot.errors, snapshot.groups_copied_ms) = (self.errors, self.groups_copied_ms);
        (self.on_progress)(snapshot.clone());
        snapshot
    }
}

/// Shortens a list of similar errors, so that an outage cannot use up `ERRORS_MAX`.
fn first_few(mut messages: Vec<String>) -> Vec<String> {
    if messages.len() > ALIKE_MAX {
        messages.truncate(ALIKE_MAX);
        messages.push("further errors of this kind are not shown".to_owned());
    }
    messages
}

/// Extrapolates a lag that has gone from `earlier` to `lag` in the time `elapsed`.
fn time_left(earlier: i64, lag: i64, elapsed: Span) -> Option<Span> {
    match lag {
        0 => Some(Span(0)),
        _ if earlier <= lag => None,
        _ => Some(Span(
            (elapsed.0 as f64 * lag as f64 / (earlier - lag) as f64) as u64,
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_known_only_while_the_lag_falls() {
        let elapsed = Span::seconds(10);

        assert_eq!(time_left(400, 300, elapsed), Some(Span::seconds(30)));
        assert_eq!(time_left(300, 300, elapsed), None);
        assert_eq!(time_left(300, 400, elapsed), None);
        assert_eq!(time_left(0, 0, elapsed), Some(Span(0)));
    }
}
