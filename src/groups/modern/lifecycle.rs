//! Loading, persisting and removing the consumer or streams state of a `Group`.

use super::ModernGroup;
use crate::context::{Context, OnWritten, TimerKind, Usage};
use crate::group::Group;
use crate::state::State;
use thalweg_base::{Ticks, WallMs};

impl Group {
    /// Runs `operation`, updates the memory accounting and queues the resulting records. Returns
    /// `None` if the group is not of type `G`.
    pub fn update_modern<G: ModernGroup, T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(&mut G, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let modern = G::slot(self).as_mut()?;
        let before = modern.bytes();
        let result = operation(modern, cx);
        cx.usage.add(modern.bytes());
        cx.usage.sub(before);
        self.persist::<G>(cx);
        Some(result)
    }

    /// Makes this a group of type `G`, and queues its records.
    pub fn install<G: ModernGroup>(&mut self, modern: G, cx: &mut Context<'_>) {
        cx.usage.add(modern.bytes());
        *G::slot(self) = Some(Box::new(modern));
        self.persist::<G>(cx);
    }

    /// Queues the group's pending records, after a downgrade if one is due.
    fn persist<G: ModernGroup>(&mut self, cx: &mut Context<'_>) {
        self.downgrade_if_due(cx);
        if let Some(modern) = G::slot(self) {
            let changes = modern.take_pending();
            self.stage_all(changes, OnWritten::Nothing, cx);
        }
    }

    /// Converts an empty group of type `G` to a classic group, so that a classic member can join.
    pub fn drop_if_empty<G: ModernGroup>(&mut self, cx: &mut Context<'_>) {
        if self.state != State::Dead
            && let Some(mut modern) = G::slot(self).take_if(|it| it.members().is_empty())
        {
            self.stage_all(modern.dissolve(cx), OnWritten::Nothing, cx);
        }
    }

    /// Handles the timer of a member, removing the member if it timed out.
    pub fn on_modern_timer<G: ModernGroup>(
        &mut self,
        at: Ticks,
        kind: &TimerKind,
        cx: &mut Context<'_>,
    ) {
        self.update_modern(cx, |modern: &mut G, cx| {
            if let Some((member, cause)) = modern.members().on_timer(at, kind, cx) {
                modern.remove_member(&member, cause, cx);
            }
        });
    }

    /// Finishes loading: removes members with missing records, and starts the others' sessions.
    pub fn modern_loaded<G: ModernGroup>(&mut self, cx: &mut Context<'_>) {
        self.update_modern(cx, |modern: &mut G, cx| {
            for id in modern.members().incomplete() {
                modern.record_removal(&id, cx);
            }
            modern.rebuild_owners();
            modern.members().start_sessions(cx);
        });
    }

    pub fn replay<G: ModernGroup>(
        &mut self,
        record: &G::Record,
        is_tombstone: bool,
        usage: &mut Usage,
    ) {
        let mut modern = match G::slot(self).take() {
            Some(modern) => {
                usage.sub(modern.bytes());
                modern
            }
            None if is_tombstone => return,
            // The group is new, or was converted from another type.
            None => {
                usage.sub(self.membership_bytes());
                *self = self.take_reset(self.since.unwrap_or(WallMs(0)));
                Box::new(G::new(&self.id))
            }
        };
        modern.apply(record);
        modern.pending().has_durable = true;
        if !(is_tombstone && modern.is_deleted_by(record)) {
            usage.add(modern.bytes());
            *G::slot(self) = Some(modern);
        }
    }
}
