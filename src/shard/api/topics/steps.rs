//! Divides the commands of a large request into steps. A step is proposed when every shard of this
//! node has applied the one before, so other requests are served in between.

use std::collections::VecDeque;

use crate::api::calls::Proposer;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_base::Span;
use thalweg_base::limits::{REASSIGNED_AT_ONCE_MAX, REASSIGNED_GROUPS_MAX};
use thalweg_cluster::{Command, Refusal};

/// The indexes of a topic and of one of its partitions in a response.
pub type ResultIndex = (usize, usize);

/// The commands of one request.
#[derive(Debug, Default)]
pub struct Steps {
    waiting: VecDeque<Waiting>,
    /// The results that each command of the current step decides.
    proposed: Vec<Vec<ResultIndex>>,
}

#[derive(Debug)]
struct Waiting {
    command: Command,
    groups: usize,
    results: Vec<ResultIndex>,
}

impl Steps {
    /// Adds a command that has this many groups of partitions, and decides these results.
    pub fn push(&mut self, command: Command, groups: usize, results: Vec<ResultIndex>) {
        self.waiting.push_back(Waiting {
            command,
            groups,
            results,
        });
    }

    /// Begins the next step, and returns its commands. There are none after the last step.
    pub fn advance(&mut self) -> Vec<Command> {
        self.proposed.clear();
        let (mut commands, mut groups, mut partitions) = (Vec::new(), 0, 0);
        while let Some(next) = self.waiting.front() {
            groups += next.groups;
            partitions += next.results.len();
            let is_over = groups > REASSIGNED_GROUPS_MAX || partitions > REASSIGNED_AT_ONCE_MAX;
            let Some(next) = self
                .waiting
                .pop_front_if(|_| commands.is_empty() || !is_over)
            else {
                break;
            };
            commands.push(next.command);
            self.proposed.push(next.results);
        }
        commands
    }

    /// Returns the results of each command of the current step.
    pub fn proposed(&self) -> &[Vec<ResultIndex>] {
        &self.proposed
    }

    /// Drops all later steps, and returns their results.
    pub fn abandon(&mut self) -> impl Iterator<Item = ResultIndex> + '_ {
        self.waiting.drain(..).flat_map(|it| it.results)
    }
}

impl Shard {
    /// Proposes the commands of one step. Its deadline counts from now, because the controller has
    /// just decided the step before, and ends with the request's timeout.
    pub(super) fn propose_step(
        &mut self,
        of: RequestContext,
        commands: Vec<Command>,
        call: Proposer,
    ) {
        let now = self.turn.now.ticks;
        let left = Span(of.timeout().0.saturating_sub(now.since(of.since).0));
        self.propose_until(Some(self.deadline_since(now, left)), commands, call);
    }
}

/// Returns true if a command has missed its deadline, so that no later step may be proposed.
pub fn is_undecided(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NoController | Refusal::Superseded | Refusal::TimedOut
    )
}

/// Splits items that are sorted by their group into the parts of one command each.
pub fn split_by_groups<T, G: PartialEq>(mut items: &[T], group: impl Fn(&T) -> G) -> Vec<&[T]> {
    let mut parts = Vec::new();
    while !items.is_empty() {
        let most = &items[..items.len().min(REASSIGNED_AT_ONCE_MAX)];
        let groups = most.chunk_by(|one, next| group(one) == group(next));
        let length = groups.take(REASSIGNED_GROUPS_MAX).map(<[T]>::len).sum();
        let (part, rest) = items.split_at(length);
        parts.push(part);
        items = rest;
    }
    parts
}
