//! Committed offsets that are no longer of use (KIP-211).

use super::ask::Place;
use super::context::{After, Context};
use super::group::Group;
use super::records::Committed;
use super::state::State;
use crate::base::WallMs;

impl Group {
    /// Gives up the offsets whose time is over at `now`, and the group with them if nothing else
    /// is left of it.
    pub fn expire(&mut self, now: WallMs, cx: &mut Context<'_>) {
        let places = self.offsets.settled();
        let over = places.filter(|(place, it)| self.is_over(place, &it.committed, now, cx));
        let over: Vec<Place> = over.map(|(place, _)| place).collect();
        let all = over.len() == self.offsets.places().len();
        let is_idle =
            !self.has_own_members() && self.state == State::Empty && self.invited.is_empty();
        if all && is_idle && self.is_visible() {
            return self.delete(None, cx);
        }
        self.give_up(over, Vec::new(), After::Nothing, cx);
    }

    fn is_over(&self, place: &Place, committed: &Committed, now: WallMs, cx: &Context<'_>) -> bool {
        if let Some(expires) = committed.expires {
            return self.counts_from(place, committed).is_some() && now >= expires;
        }
        let allowed = cx.config.offsets_retention_ms;
        let from = self.counts_from(place, committed);
        from.is_some_and(|from| now.0.saturating_sub(from.0) >= allowed)
    }

    /// When an offset ceased to be of use; None: it may still be. For an empty group, that is when
    /// it became empty. For topics that a stable group is not subscribed to, and for consumers that
    /// only keep their offsets here, it is the time of the commit.
    fn counts_from(&self, place: &Place, committed: &Committed) -> Option<WallMs> {
        if self.consumer.is_some() || self.streams.is_some() {
            return (!self.is_subscribed_to(&place.0)).then_some(committed.at);
        }
        if self.protocol_type.is_none() {
            return Some(committed.at);
        }
        match (&self.state, &self.topics) {
            (State::Empty, _) => Some(self.since.unwrap_or(committed.at)),
            (State::Stable { .. }, Some(topics)) if self.uses_consumer_protocol() => {
                (!topics.contains(&place.0)).then_some(committed.at)
            }
            _ => None,
        }
    }
}
