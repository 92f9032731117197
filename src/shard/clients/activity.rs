//! Reports the connections that have changed, once per `ACTIVITY_WAIT`, and those that have closed.

use crate::connection::Connection;
use crate::connection::client_row::{ChangedClients, ClientRow, cut};
use thalweg_base::Ticks;
use thalweg_base::activity::Activity;
use thalweg_base::client_activity::ClientActivity;
use thalweg_base::limits::{ACTIVITY_ROWS_MAX, ACTIVITY_WAIT};
use thalweg_runtime::ConnectionId;

use super::Clients;

/// The most last reports of closed connections that wait for their reader.
const CLOSED_REPORTS_MAX: usize = 2 * ACTIVITY_ROWS_MAX;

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
        let count = changed.removed.len().min(ACTIVITY_ROWS_MAX);
        for (id, last) in changed.removed.drain(..count) {
            out.extend(last.map(Activity::Client));
            out.push(Activity::ClientRemoved(id.0));
        }
        if changed.due == 0 && !changed.listed.is_empty() && changed.next_at <= now {
            (changed.due, changed.next_at) = (changed.listed.len(), now + ACTIVITY_WAIT);
        }
        for _ in 0..changed.due.min(ACTIVITY_ROWS_MAX) {
            changed.due -= 1;
            if let Some(id) = changed.listed.pop_front()
                && let Some(connection) = self.connections.get_mut(id)
                && let Some(timings) = connection.timings.as_deref_mut()
            {
                let row = &mut timings.client;
                row.is_listed = false;
                // A pause is a change for as long as it lasts.
                if row.is_paused() {
                    row.set_paused(true, now);
                    changed.note(id, row);
                }
                out.extend(report(id, connection).map(Activity::Client));
            }
        }
        let has_more = !changed.listed.is_empty() || !changed.removed.is_empty();
        self.connections.stages.get_or_insert_default().clients = changed;
        has_more
    }
}

impl ChangedClients {
    /// Records that a connection has closed or left, with what it has done since its last report.
    pub(super) fn on_removed(&mut self, id: ConnectionId, connection: &mut Connection) {
        let (opened, is_closed) = (connection.opened(), connection.migrate_to.is_none());
        let Some(timings) = connection.timings.as_deref_mut() else {
            return;
        };
        if is_closed {
            timings.client.on_closed(opened);
        }
        let has_changed = std::mem::take(&mut timings.client.is_listed);
        let has_space = self.removed.len() < CLOSED_REPORTS_MAX;
        let last = (has_changed && has_space).then(|| report(id, connection));
        if let Some(timings) = connection.timings.as_deref_mut()
            && std::mem::take(&mut timings.client.is_reported)
        {
            self.removed.push_back((id, last.flatten()));
        }
    }
}

/// Reports a connection, unless it has not logged in.
fn report(id: ConnectionId, connection: &mut Connection) -> Option<Box<ClientActivity>> {
    let host = connection.host();
    let row = &mut connection.timings.as_deref_mut()?.client;
    if !connection.access.is_authenticated {
        return None;
    }
    if !row.is_reported {
        // Re-authentication cannot change the user.
        row.activity.user = cut(connection.access.principal.name()).into();
        (row.activity.id, row.activity.host) = (id.0, host.to_string().into());
    }
    Some(Box::new(row.report()))
}
