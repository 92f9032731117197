//! Reports the connections that have changed, once per `ACTIVITY_WAIT`.

use crate::connection::client_row::{ClientRow, cut};
use thalweg_base::Ticks;
use thalweg_base::activity::Activity;
use thalweg_base::limits::{ACTIVITY_ROWS_MAX, ACTIVITY_WAIT};
use thalweg_runtime::ConnectionId;

use super::Clients;

impl Clients {
    /// Returns a connection's row for a change, if metrics have a reader.
    #[inline]
    pub fn client_row(&mut self, id: ConnectionId) -> Option<&mut ClientRow> {
        let (stats, timings) = self.connections.timed(id)?;
        stats.clients.note(id, &mut timings.client);
        Some(&mut timings.client)
    }

    /// Appends the reports that are due, and returns whether more remain, now or later.
    pub fn take_activity(&mut self, now: Ticks, out: &mut Vec<Activity>) -> bool {
        let Some(stats) = &mut self.connections.stages else {
            return false;
        };
        let mut changed = std::mem::take(&mut stats.clients);
        let first = changed.removed.len().saturating_sub(ACTIVITY_ROWS_MAX);
        let removed = changed.removed.drain(first..);
        out.extend(removed.map(|id| Activity::ClientRemoved(id.0)));
        if changed.due == 0 && !changed.listed.is_empty() && changed.next_at <= now {
            (changed.due, changed.next_at) = (changed.listed.len(), now + ACTIVITY_WAIT);
        }
        for _ in 0..changed.due.min(ACTIVITY_ROWS_MAX) {
            changed.due -= 1;
            // A pause is a change for as long as it lasts.
            if let Some(id) = changed.listed.pop_front()
                && let Some(row) = self.report(id, now, out).filter(|row| row.is_paused())
            {
                changed.note(id, row);
            }
        }
        let has_more = !changed.listed.is_empty() || !changed.removed.is_empty();
        self.connections.stages.get_or_insert_default().clients = changed;
        has_more
    }

    /// Reports a connection, unless it is closed or has not logged in.
    fn report(
        &mut self,
        id: ConnectionId,
        now: Ticks,
        out: &mut Vec<Activity>,
    ) -> Option<&mut ClientRow> {
        let connection = self.connections.get_mut(id)?;
        let host = connection.host();
        let row = &mut connection.timings.as_deref_mut()?.client;
        row.is_listed = false;
        if !connection.access.is_authenticated {
            return None;
        }
        if !row.is_reported {
            // Re-authentication cannot change the user.
            row.activity.user = cut(connection.access.principal.name()).into();
            (row.activity.id, row.activity.host) = (id.0, host.to_string().into());
        }
        out.push(Activity::Client(Box::new(row.report(now))));
        Some(row)
    }
}
