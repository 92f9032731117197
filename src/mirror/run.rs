//! `mirror run`: starts the requests that the copier plans, and the rounds over topics and groups.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::checkpoint::Checkpoint;
use crate::chunk::{Vanished, find_vanished};
use crate::compare::{Outcome, compare_all};
use crate::copier::{
    AppendPlan, Appender, Copier, FetchPlan, GapCheck, PartitionKey, Save, Snapshot,
};
use crate::groups::GroupSync;
use crate::network::{Channel, Network, Side};
use crate::partitions::{self, Appended, Fetched, Results, for_each};
use crate::reports::{Reports, TOPICS};
use crate::routing::{Client, Route, Topology};
use crate::state::{Change, Key, State, TopicState};
use crate::tasks::{Context, Tasks, some_of};
use crate::topics::{Round, TopicSync};
use crate::validate::{Subject, Validated, validate_running};
use crate::{Notice, OnProgress, RunOptions};
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

/// The most validations at once, each of which may hold a few MiB.
const VALIDATIONS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Append(Appender),
    Fetch(i32),
    Validate(i32, i32),
    Doubt,
    GapCheck,
    Save,
    Routing,
    Topics,
    Groups,
}

/// The result of a task, with the state that the task had taken.
enum Event<'a> {
    Appended(Appender, Results<Appended>),
    Fetched(i32, Result<Results<Fetched>, Failure>),
    Validated(Vec<PartitionKey>, Vec<Subject>, Results<Validated>),
    DoubtResolved(PartitionKey, Checkpoint, Result<Vanished, Failure>),
    GapChecked(GapCheck, Result<Outcome, Failure>),
    Saved(Saver<'a>, Save, Result<(), Failure>),
    Routed(Box<[Client<'a>; 2]>, Result<[Topology; 2], Failure>),
    Topics(Box<TopicSync<'a>>, Result<Round, Failure>),
    Groups(Box<GroupSync<'a>>, Result<Vec<Failure>, Failure>),
}

/// The connection that stores checkpoints, and those that it has read.
type Saver<'a> = (Client<'a>, Box<State>);

/// The state of a task that repeats, while it is not running.
struct Repeating<T> {
    idle: Option<T>,
    /// When it last ended, and when it is due.
    ended_at: Ticks,
    due_at: Ticks,
}

struct Run<'a> {
    context: Context<'a>,
    options: &'a RunOptions,
    copier: Copier,
    tasks: Tasks<'a, Task, Event<'a>>,
    /// The requests of the copy that are in flight, and when they were sent.
    fetches: BTreeMap<i32, (Rc<FetchPlan>, Ticks)>,
    appends: BTreeMap<Appender, (Rc<AppendPlan>, Ticks)>,
    validations: usize,
    routing: Repeating<Box<[Client<'a>; 2]>>,
    topics: Repeating<Box<TopicSync<'a>>>,
    groups: Repeating<Box<GroupSync<'a>>>,
    saving: Repeating<Saver<'a>>,
    /// When the partitions are next searched for rare work, which takes time with many of them.
    scan_at: Ticks,
    report_at: Ticks,
    reports: Reports<'a>,
    /// The key of this mirror's errors, once there is a state topic.
    errors_key: Option<Key>,
}

/// Copies the selected topics until the driver is stopping.
///
/// # Errors
/// A cluster cannot be used at the start. With `until_caught_up`, a topic is stopped, or nothing
/// has been copied for `Timing::command` because of a failure.
pub async fn run(
    net: &dyn Network,
    options: &RunOptions,
    on_progress: OnProgress<'_>,
) -> Result<(), Failure> {
    let timing = options.timing;
    let context = Context { net, timing };
    let mut topics = Box::new(TopicSync::new(context, options));
    let first_round = context.retry(async || match net.is_stopping() {
        true => Ok(Round::default()),
        false => topics.round().await,
    });
    let first_round = first_round.await?;
    let mut run = Run::new(context, options, on_progress);
    run.on_event(Event::Topics(topics, Ok(first_round)));
    let mut outcome = None;
    while !net.is_stopping() && outcome.is_none() {
        let wake = run.start_tasks();
        let event = run.tasks.next(&context, wake).await;
        // The loop runs several times a second, unless the process was suspended.
        if context.now() > wake + timing.topics {
            run.copier.invalidate(None, context.now());
        }
        event.into_iter().for_each(|it| run.on_event(it));
        let snapshot = run.report().filter(|_| options.until_caught_up);
        outcome = snapshot.and_then(|it| run.outcome(&it));
    }
    run.finish(outcome).await
}

/// Returns the result of a run that the driver has stopped.
pub fn interrupted(options: &RunOptions) -> Result<(), Failure> {
    match options.until_caught_up {
        true => Err(Failure::try_again(
            "the mirror was stopped before it had caught up",
        )),
        false => Ok(()),
    }
}

impl<T> Repeating<T> {
    fn new(state: Option<T>) -> Self {
        Self {
            idle: state,
            ended_at: Ticks(0),
            due_at: Ticks(0),
        }
    }

    /// Takes the state if the task is due, or if it is `needed` and has paused for that long.
    fn take(&mut self, now: Ticks, needed: Option<Span>, wake: &mut Ticks) -> Option<T> {
        self.idle.as_ref()?;
        let due_at = needed.map_or(self.due_at, |it| self.due_at.min(self.ended_at + it));
        if now < due_at {
            *wake = due_at.min(*wake);
            return None;
        }
        self.idle.take()
    }

    fn put(&mut self, state: T, now: Ticks, interval: Span) {
        (self.idle, self.ended_at, self.due_at) = (Some(state), now, now + interval);
    }
}

impl<'a> Run<'a> {
    fn new(context: Context<'a>, options: &'a RunOptions, on_progress: OnProgress<'a>) -> Self {
        let client = |side| Client::new(context, side);
        let routing = [Side::Source, Side::Target].map(|side| client(side).for_routing());
        let groups = (!options.skips_groups).then(|| Box::new(GroupSync::new(context)));
        let mut groups = Repeating::new(groups);
        groups.due_at = context.now() + context.timing.checkpoint;
        Self {
            context,
            options,
            copier: Copier::new(options),
            tasks: Tasks::default(),
            fetches: BTreeMap::new(),
            appends: BTreeMap::new(),
            validations: 0,
            routing: Repeating::new(Some(Box::new(routing))),
            topics: Repeating::new(None),
            groups,
            saving: Repeating::new(Some((client(Side::Target), Box::default()))),
            scan_at: Ticks(0),
            report_at: Ticks(0),
            reports: Reports::new(context, on_progress),
            errors_key: None,
        }
    }

    /// Starts everything that is due, and returns when to look again at the latest.
    fn start_tasks(&mut self) -> Ticks {
        let now = self.context.now();
        if now >= self.scan_at {
            self.scan_at = now + Span(self.context.timing.retry.0 / 2);
            self.cancel_outdated_requests(now);
            self.start_checks(now);
        }
        let mut wake = self.scan_at;
        self.start_transfers(now, &mut wake);
        self.start_rounds(now, &mut wake);
        wake
    }

    fn start_transfers(&mut self, now: Ticks, wake: &mut Ticks) {
        let context = self.context;
        for (appender, plan) in self
            .copier
            .plan_appends(|it| !self.appends.contains_key(&it))
        {
            let plan = Rc::new(plan);
            self.appends.insert(appender, (Rc::clone(&plan), now));
            self.tasks.spawn(Task::Append(appender), async move {
                let results = partitions::append(&context, appender.1, &plan.items).await;
                Event::Appended(appender, for_each(plan.items.len(), results))
            });
        }
        for plan in self.copier.plan_fetches((now, context.net.wall_ms()), wake) {
            let (broker, plan) = (plan.broker, Rc::new(plan));
            self.fetches.insert(broker, (Rc::clone(&plan), now));
            self.tasks.spawn(Task::Fetch(broker), async move {
                let fetched =
                    partitions::fetch(&context, Channel::Records, &plan.items, plan.limits);
                Event::Fetched(broker, fetched.await)
            });
        }
        if !self.tasks.contains(Task::Doubt)
            && let Some((key, pair, tail)) = self.copier.plan_doubt()
        {
            self.tasks.spawn(Task::Doubt, async move {
                let vanished = find_vanished(context, pair, &tail).await;
                Event::DoubtResolved(key, tail, vanished)
            });
        }
    }

    fn start_checks(&mut self, now: Ticks) {
        let (context, tasks) = (self.context, &mut self.tasks);
        let may_start = |(source, target), planned| {
            self.validations + planned < VALIDATIONS_MAX
                && !tasks.contains(Task::Validate(source, target))
        };
        for ((source, target), (keys, subjects)) in self.copier.plan_validations(now, may_start) {
            self.validations += 1;
            tasks.spawn(Task::Validate(source, target), async move {
                let results = validate_running(context, &subjects).await;
                Event::Validated(keys, subjects, results)
            });
        }
        if !tasks.contains(Task::GapCheck)
            && let Some(check) = self.copier.plan_gap_check(now)
        {
            tasks.spawn(Task::GapCheck, async move {
                let outcome = compare_all(context, &check.pair, check.scope).await;
                // The new records of a promoted topic would show up as a difference.
                let is_copy = partitions::check_mirroring(&context, &check.pair.target).await;
                Event::GapChecked(check, is_copy.and(outcome))
            });
        }
    }

    fn start_rounds(&mut self, now: Ticks, wake: &mut Ticks) {
        let retry = self.context.timing.retry;
        let is_urgent = self.copier.needs_routing;
        if let Some(mut clients) = self.routing.take(now, is_urgent.then_some(retry), wake) {
            self.copier.needs_routing = false;
            self.tasks.spawn(Task::Routing, async move {
                // A failed request may be due to outdated metadata.
                clients
                    .iter_mut()
                    .filter(|_| is_urgent)
                    .for_each(Client::switch_broker);
                let [source, target] = &mut *clients;
                let both = async { Ok([source.topology().await?, target.topology().await?]) };
                let both = both.await;
                Event::Routed(clients, both)
            });
        }
        if let Some(mut topics) = self.topics.take(now, None, wake) {
            self.tasks.spawn(Task::Topics, async move {
                let round = topics.round().await;
                Event::Topics(topics, round)
            });
        }
        if let Some(mut groups) = self.groups.take(now, None, wake) {
            let limits = self.copier.limits();
            self.tasks.spawn(Task::Groups, async move {
                let failures = groups.round(&limits).await;
                Event::Groups(groups, failures)
            });
        }
        let is_urgent = self.saving.idle.is_some() && self.copier.needs_save();
        if let Some((mut client, mut state)) =
            self.saving
                .take(now, is_urgent.then_some(Span(retry.0 / 10)), wake)
        {
            let save = self.plan_save(false);
            self.tasks.spawn(Task::Save, async move {
                let result = state.save(&mut client, &save.changes).await;
                Event::Saved((client, state), save, result)
            });
        }
    }

    fn plan_save(&mut self, is_last: bool) -> Save {
        let (now, now_ms) = (self.context.now(), self.context.net.wall_ms());
        let mut save = self.copier.plan_save(now, now_ms, is_last);
        if let Some((key, errors)) = self
            .errors_key
            .clone()
            .zip(self.reports.errors_to_store(self.options))
        {
            save.changes.push(Change::set(key, &errors));
            save.errors = Some(errors);
        }
        save
    }

    /// Gives up slow requests to brokers that no longer lead all of their partitions.
    fn cancel_outdated_requests(&mut self, now: Ticks) {
        let slow = Span(self.context.timing.fetch_wait.0 + 4 * self.context.timing.retry.0);
        let copier = &mut self.copier;
        let mut is_outdated = |keys: &[PartitionKey], route: &Route, sent_at: Ticks| {
            copier.needs_routing |= now.since(sent_at) > slow;
            now.since(sent_at) > slow && copier.has_new_leader(keys, route)
        };
        let failure = || Failure::try_again("a leader has changed during a request");
        let mut events = Vec::new();
        for (&broker, (plan, sent_at)) in &self.fetches {
            if is_outdated(&plan.keys, &plan.items[0].0, *sent_at) {
                events.push((Task::Fetch(broker), Event::Fetched(broker, Err(failure()))));
            }
        }
        for (&appender, (plan, sent_at)) in &self.appends {
            if is_outdated(&plan.keys, &plan.items[0].0, *sent_at) {
                let results = for_each(plan.keys.len(), Err(failure()));
                events.push((Task::Append(appender), Event::Appended(appender, results)));
            }
        }
        for (task, event) in events {
            self.tasks.cancel(task);
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event<'a>) {
        let (now, timing, copier) = (self.context.now(), self.context.timing, &mut self.copier);
        match event {
            Event::Appended(appender, results) => {
                let (plan, _) = self.appends.remove(&appender).expect("it was in flight");
                copier.on_appended(&plan.keys, results, now);
            }
            Event::Fetched(broker, fetched) => {
                let (plan, _) = self.fetches.remove(&broker).expect("it was in flight");
                copier.on_fetched(&plan, fetched, now);
            }
            Event::Validated(keys, subjects, results) => {
                copier.on_validated(&keys, &subjects, results, now);
                (self.validations, self.scan_at) = (self.validations - 1, now);
            }
            Event::DoubtResolved(key, tail, result) => {
                copier.on_doubt_resolved((key, &tail), result, (now, self.context.net.wall_ms()));
            }
            Event::GapChecked(check, result) => {
                self.reports
                    .failure("verifying a compacted partition", result.as_ref().err());
                copier.on_gap_checked(&check, result, now);
                self.scan_at = now;
            }
            Event::Saved(saver, mut save, result) => {
                self.reports
                    .failure("storing checkpoints", result.as_ref().err());
                if result.is_ok() {
                    self.reports.stored = save.errors.take().or(self.reports.stored.take());
                    copier.on_saved(save);
                }
                self.saving.put(saver, now, timing.checkpoint);
            }
            Event::Routed(clients, result) => {
                self.reports
                    .failure("looking up leaders", result.as_ref().err());
                copier.needs_routing |= result.is_err();
                result.into_iter().for_each(|it| copier.on_routing(it, now));
                self.routing.put(clients, now, timing.topics);
                self.scan_at = now;
            }
            Event::Topics(topics, result) => self.on_topics(topics, result),
            Event::Groups(groups, result) => {
                self.reports.on_groups(result);
                self.groups.put(groups, now, timing.groups);
            }
        }
    }

    fn on_topics(&mut self, topics: Box<TopicSync<'a>>, result: Result<Round, Failure>) {
        let (now, timing) = (self.context.now(), self.context.timing);
        self.reports.failure(TOPICS, result.as_ref().err());
        let has_created = result.as_ref().is_ok_and(|it| it.has_created);
        if let Ok(mut round) = result {
            if self.errors_key.is_none() && round.has_state_topic {
                let selection = self.options.topics.identity();
                self.errors_key = Some(Key::Errors(format!("{} {selection}", round.cluster_id)));
            }
            self.reports.on_round(&mut round);
            self.copier.on_topics(&mut round, now);
        }
        let pause = if has_created {
            Span(timing.retry.0 / 5)
        } else {
            timing.topics
        };
        self.topics.put(topics, now, pause);
    }

    /// Passes on new messages, and returns the progress if it was due.
    fn report(&mut self) -> Option<Snapshot> {
        for message in self.copier.stop_messages.drain(..) {
            self.reports.error(message);
        }
        for message in self.copier.messages.drain(..) {
            self.reports.repeating_error(message);
        }
        let now = self.context.now();
        if now < self.report_at {
            return None;
        }
        self.report_at = now + self.context.timing.retry;
        Some(self.reports.progress(self.copier.snapshot(now)))
    }

    /// Returns the result of `until_caught_up`, once there is one.
    fn outcome(&self, snapshot: &Snapshot) -> Option<Result<(), Failure>> {
        if !self.copier.has_caught_up() {
            return self.reports.lasting_failure().map(Err);
        }
        let stopped = snapshot
            .topics
            .iter()
            .filter(|it| it.state == TopicState::Stopped);
        let mut stopped = stopped.map(|it| &it.name).peekable();
        Some(match stopped.peek() {
            _ if snapshot.topics.is_empty() => {
                Err(Failure::failed("no topic is selected that could be copied"))
            }
            None => Ok(()),
            Some(_) => Err(Failure::failed(format!("not copied: {}", some_of(stopped)))),
        })
    }

    /// Stores the last checkpoints. `outcome` is that of `until_caught_up`.
    async fn finish(mut self, outcome: Option<Result<(), Failure>>) -> Result<(), Failure> {
        let context = self.context;
        self.tasks = Tasks::default();
        let save = self.plan_save(true);
        let mut client = Client::new(context.with_timeout(context.timing.metadata), Side::Target);
        let mut state = self.saving.idle.take().map(|it| it.1).unwrap_or_default();
        if let Err(failure) = state.save(&mut client, &save.changes).await {
            let message = format!("{}; the next run continues all the same", failure.message);
            context.net.notify(Notice::Error(message));
        }
        match outcome {
            Some(result) if self.copier.has_caught_up() => result.and(self.last_rounds().await),
            Some(result) => result,
            None => interrupted(self.options),
        }
    }

    /// Copies groups, configs, ACLs and quotas once more, and fails unless all of that succeeds.
    async fn last_rounds(&self) -> Result<(), Failure> {
        let (context, limits) = (self.context, self.copier.limits());
        // A retriable failure comes first, so that a final one does not leave the rest undone.
        let first = |all: Vec<Failure>| {
            all.into_iter()
                .min_by_key(|it| !it.is_retriable())
                .map_or(Ok(()), Err)
        };
        let mut groups = GroupSync::new(context);
        let copied = match self.options.skips_groups {
            true => Ok(()),
            false => {
                context
                    .retry(async || first(groups.round(&limits).await?))
                    .await
            }
        };
        let mut topics = TopicSync::new(context, self.options);
        copied.and(
            context
                .retry(async || first(topics.round().await?.errors))
                .await,
        )
    }
}
