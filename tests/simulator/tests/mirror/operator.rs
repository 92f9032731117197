//! Runs the mirror's commands, each in a process of its own. During faults they may be killed.

use std::fmt::Debug;
use std::sync::Arc;

use super::client::SUPER_USER;
use super::network::{Launch, Process};
use super::world::{Route, Shared, Stop, Task, World};
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_mirror::{self as mirror, Network, RunOptions, Selection, Timing};

pub const KILLED: &str = "the process was killed";

/// Intervals that fit a run of half a minute. As by default, `quiet` exceeds the time for which a
/// node that is cut off may still act as a leader.
pub const TIMING: Timing = Timing {
    command: Span::seconds(2),
    request: Span::seconds(3),
    metadata: Span::millis(1_500),
    retry: Span::millis(150),
    fetch_wait: Span::millis(250),
    checkpoint: Span::millis(500),
    topics: Span::seconds(1),
    groups: Span::millis(1_500),
    quiet: Span::millis(3_500),
    stale: Span::seconds(3),
    transaction: Span::seconds(60),
};

#[derive(Clone)]
pub struct Operator {
    pub shared: Shared,
    pub route: Route,
    pub options: RunOptions,
    pub user: &'static str,
    /// The number of requests after which a command is killed, from its first change on.
    pub requests_max: Option<u64>,
}

pub fn names(topics: &[&str]) -> Vec<String> {
    topics.iter().map(|it| it.to_string()).collect()
}

impl Operator {
    pub fn new(shared: &Shared, route: Route) -> Self {
        Self {
            shared: shared.clone(),
            route,
            options: RunOptions {
                timing: TIMING,
                ..RunOptions::default()
            },
            user: SUPER_USER,
            requests_max: None,
        }
    }

    /// Returns an operator whose options differ.
    pub fn with(&self, change: impl FnOnce(&mut RunOptions)) -> Self {
        let mut other = self.clone();
        change(&mut other.options);
        other
    }

    pub fn selecting(&self, topics: &[String]) -> Self {
        let selection = Selection::new(Some(&topics.join(",")), None).expect("they are names");
        self.with(|options| options.topics = selection)
    }

    pub fn excluding(&self, topic: &str) -> Self {
        let selection = Selection::new(None, Some(topic)).expect("it is a name");
        self.with(|options| options.topics = selection)
    }

    fn launch(&self) -> Launch {
        let (shared, mut launch) = (&self.shared, Launch::new(self.route));
        (launch.user, launch.requests_max) = (self.user, self.requests_max);
        launch.counts_from_change = true;
        if shared.with(|world| world.has_faults && world.random.one_in(2)) {
            launch.counts_from_change = !shared.one_in(4);
            let most = if launch.counts_from_change { 16 } else { 150 };
            launch.requests_max = Some(1 + shared.below(most));
        }
        launch
    }

    async fn execute<T: Debug>(
        &self,
        (command, launch): (&'static str, Launch),
        procedure: impl AsyncFnOnce(&dyn Network) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.shared.event(command, format_args!("{:?}", self.route));
        let process = Process::new(&self.shared, launch);
        let result = process.run(procedure(&process)).await;
        let result = result.unwrap_or_else(|| Err(Failure::try_again(KILLED)));
        let detail = format_args!("{command}: {result:?}");
        self.shared.event("operator: result", detail);
        result
    }

    /// Runs `run`, or `run --back`, until it is stopped.
    pub async fn run(&self, is_back: bool, stop: Stop) -> Result<(), Failure> {
        let mut launch = self.launch();
        (launch.may_change_source, launch.stop) = (is_back, stop);
        launch.requests_max = launch
            .requests_max
            .map(|it| it * (1 + self.shared.below(20)));
        let on_progress = |snapshot| self.shared.with(|it| it.transit.progress = snapshot);
        let procedure = async |net: &dyn Network| match is_back {
            true => mirror::run_back(net, &self.options, &on_progress).await,
            false => mirror::run(net, &self.options, &on_progress).await,
        };
        let command = ["operator: run", "operator: run --back"][usize::from(is_back)];
        self.execute((command, launch), procedure).await
    }

    /// Starts a task that starts the mirror again whenever it has ended. During faults it also ends
    /// it, with or without a signal.
    pub fn supervise(&self, is_back: bool) -> Task {
        let operator = self.clone();
        self.shared.spawn(async move |shared, _| {
            loop {
                let (stop, has_faults) = (Stop::default(), shared.with(|it| it.has_faults));
                let signal = stop.clone();
                let _terminator = shared.spawn(async move |shared, _| {
                    let is_due = |it: &mut World| it.has_faults && it.random.one_in(900);
                    shared.until(is_due).await;
                    signal.set();
                });
                let result = operator.run(is_back, stop).await;
                if let Some(failure) = result.err().filter(|it| !it.is_retriable()) {
                    shared.violate("the mirror has given up", failure.message);
                }
                let down_ms = if has_faults {
                    shared.pick(&[1, 300, 2_500])
                } else {
                    100
                };
                shared.sleep_up_to(down_ms).await;
            }
        })
    }

    pub async fn check(&self) -> Result<mirror::CheckReport, Failure> {
        let procedure = async |net: &dyn Network| mirror::check(net, &self.options).await;
        (self.execute(("operator: check", self.launch()), procedure)).await
    }

    pub async fn status(&self, has_source: bool) -> Result<mirror::Status, Failure> {
        let launch = Launch {
            has_source,
            ..self.launch()
        };
        let procedure = async |net: &dyn Network| mirror::status(net, &self.options.timing).await;
        self.execute(("operator: status", launch), procedure).await
    }

    pub async fn verify(&self, topics: &[String]) -> Result<mirror::Verification, Failure> {
        let procedure = async |net: &dyn Network| mirror::verify(net, &self.options, topics).await;
        (self.execute(("operator: verify", self.launch()), procedure)).await
    }

    pub async fn move_group(&self, group: &str, back: bool) -> Result<Vec<mirror::Moved>, Failure> {
        let options = mirror::MoveOptions {
            groups: names(&[group]),
            back,
            ..Default::default()
        };
        self.move_with(options).await
    }

    pub async fn move_with(
        &self,
        mut options: mirror::MoveOptions,
    ) -> Result<Vec<mirror::Moved>, Failure> {
        options.timing = self.options.timing;
        let launch = Launch {
            may_change_source: options.back,
            ..self.launch()
        };
        let commands = ["operator: move-group", "operator: move-group --back"];
        let procedure = async |net: &dyn Network| mirror::move_group(net, &options).await;
        (self.execute((commands[usize::from(options.back)], launch), procedure)).await
    }

    pub async fn promote(&self, topics: &[String]) -> Result<Vec<mirror::Promoted>, Failure> {
        let procedure = async |net: &dyn Network| mirror::promote(net, &self.options, topics).await;
        (self.execute(("operator: promote", self.launch()), procedure)).await
    }

    pub async fn force(&self, topics: &[String]) -> Result<Vec<mirror::Promoted>, Failure> {
        let (timing, mut launch) = (&self.options.timing, self.launch());
        launch.has_source = false;
        let procedure = async |net: &dyn Network| mirror::promote_forced(net, timing, topics).await;
        (self.execute(("operator: promote --force", launch), procedure)).await
    }

    pub async fn restart(&self, topic: &str, is_confirmed: bool) -> Result<Vec<String>, Failure> {
        let (timing, topics) = (&self.options.timing, names(&[topic]));
        let procedure =
            async |net: &dyn Network| mirror::restart(net, timing, &topics, is_confirmed).await;
        (self.execute(("operator: restart", self.launch()), procedure)).await
    }

    pub async fn reverse(&self, topics: &[String]) -> Result<Vec<Arc<str>>, Failure> {
        let (timing, mut launch) = (&self.options.timing, self.launch());
        launch.may_change_source = true;
        let procedure = async |net: &dyn Network| mirror::reverse(net, timing, topics).await;
        self.execute(("operator: reverse", launch), procedure).await
    }

    /// Repeats a command until it succeeds. If it never does, that is a violation of `check`.
    pub async fn repeat<T>(
        &self,
        check: &'static str,
        mut command: impl AsyncFnMut() -> Result<T, Failure>,
    ) -> Option<T> {
        let attempts = async {
            loop {
                match command().await {
                    Ok(result) => return result,
                    Err(_) => self.shared.sleep_up_to(300).await,
                }
            }
        };
        self.shared.require(check, attempts).await
    }
}
