//! The results of an admin request that proposes one command for each valid resource.

use crate::api::error::ApiError;
use crate::message::{Outcome, RequestContext};
use crate::reservation::Reservation;

/// A request that waits for the controller. `R` is the response's entry for one resource.
#[derive(Debug)]
pub struct ProposalCall<R> {
    pub context: RequestContext,
    results: Vec<(R, ApiError)>,
    /// The index of the result that each proposed command belongs to.
    proposed: Vec<usize>,
    /// The memory of the proposed configs.
    pub config_memory: Option<Reservation>,
}

impl<R> ProposalCall<R> {
    pub fn new(context: RequestContext) -> Self {
        Self {
            config_memory: None,
            context,
            results: Vec::new(),
            proposed: Vec::new(),
        }
    }

    /// Adds a resource, and returns its command, if it has one, for the caller to propose.
    pub fn add<C>(&mut self, result: R, command: Result<Option<C>, ApiError>) -> Option<C> {
        if let Ok(Some(_)) = command {
            self.proposed.push(self.results.len());
        }
        let error = command.as_ref().err().cloned();
        self.results.push((result, error.unwrap_or(ApiError::NONE)));
        command.ok().flatten()
    }

    /// Returns the result that the proposed command with this index belongs to.
    pub fn proposed_mut(&mut self, command: usize) -> &mut R {
        &mut self.results[self.proposed[command]].0
    }

    /// Builds the response's entries, given the outcomes of the proposed commands.
    pub fn entries<T>(mut self, outcomes: &[Outcome], entry: fn(R, ApiError) -> T) -> Vec<T> {
        for (index, outcome) in self.proposed.iter().zip(outcomes) {
            if let Err(refusal) = outcome {
                self.results[*index].1 = refusal.into();
            }
        }
        let results = self.results.into_iter();
        results.map(|(it, error)| entry(it, error)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_cluster::Refusal;
    use thalweg_wire::{ApiKey, ReplyTo};

    #[test]
    fn an_outcome_goes_to_the_resource_that_proposed_its_command() {
        let mut call = ProposalCall::new(RequestContext {
            connection: thalweg_runtime::ConnectionId(1),
            slot: None,
            to: ReplyTo {
                api: ApiKey::DeleteTopics,
                version: 1,
                correlation_id: 0,
            },
            client_version: None,
            bytes: 0,
            since: Default::default(),
            timeout_ms: 0,
        });
        let invalid = ApiError::no_topic("a");
        let checked = [Err(invalid.clone()), Ok(None), Ok(Some(7))];

        let commands = checked.map(|command| call.add((), command));
        let errors = call.entries(&[Err(Refusal::TimedOut)], |(), error| error);

        assert_eq!(commands, [None, None, Some(7)]);
        assert_eq!(
            errors,
            [invalid, ApiError::NONE, (&Refusal::TimedOut).into()]
        );
    }
}
