//! Planted bugs that need no hook, because the test cluster applies them to frames and state.

use super::*;
use crate::replicator::Role;
use thalweg_base::plant::{Planted, plant};
use thalweg_journal::Entry;
use thalweg_log::Offset;

/// Plants a bug, and disables the protection of recovered records, which would hide most bugs.
pub fn plant_unmasked(bug: &str) -> Planted {
    plant(format!("{bug} + recovered records truncated").leak())
}

impl Cluster {
    /// Replaces the high watermark in a leader's outgoing frame by that of another set.
    pub(super) fn plant_shared_watermark(&self, place: usize, frame: &mut Frame) {
        let Frame::Committed { group, .. } = frame else {
            return;
        };
        let local = self.nodes[place].replicator.as_ref().expect("it is up");
        let committed = local.roles.values().filter_map(|role| match role {
            Role::Leads(state) => Some(state.high_watermark),
            Role::Follows { .. } => None,
        });
        let one = if is_planted("highest HW for all sets") {
            committed.max()
        } else {
            committed
                .min()
                .filter(|_| is_planted("lowest HW for all sets"))
        };
        *group = one.unwrap_or(*group);
    }

    /// Truncates the logs to the entries of a received frame, whichever leader has sent it.
    pub fn plant_late_truncation(&mut self, index: usize, frame: &Frame) {
        let (true, Frame::Entries(entries)) = (is_planted("late frame truncates"), frame) else {
            return;
        };
        let payloads = entries.payloads.concat();
        let mut rest = &payloads[..];
        for row in entries.rows.chunks(Entry::ROW_BYTES) {
            let (payload, behind) =
                rest.split_at(Entry::payload_bytes(row).expect("the entry is valid"));
            rest = behind;
            let entry = Entry::received(row, payload).expect("the entry is valid");
            let world = &mut self.nodes[index].world;
            let range = (Offset(0), entry.first.into());
            let truncated =
                (world.partitions).truncate_to_leader(&mut world.journal, entry.stream, range);
            truncated.expect("the journal has capacity");
        }
    }

    /// Extends a received acknowledgement to all frames of the same write group.
    pub fn plant_group_ack(&self, index: usize, from: NodeId, frame: &mut Frame) {
        let (true, Frame::Confirmed { frames }) = (is_planted("ack covers its whole group"), frame)
        else {
            return;
        };
        let replicator = self.nodes[index].replicator.as_ref().expect("it is up");
        let sending = &replicator.links[&replicator.direct(from)].sending;
        if let Some(last) = frames.checked_sub(sending.confirmed + 1) {
            let mut groups = sending.unacknowledged.iter().skip(last as usize);
            let group = groups.next().expect("the frame was sent").0;
            *frames += groups.take_while(|it| it.0 == group).count() as u64;
        }
    }
}

/// Applies planted bugs to the sets that a node leads, after a metadata change.
pub fn plant_leader_state(replicator: &mut Replicator) {
    for role in replicator.roles.values_mut() {
        let Role::Leads(state) = role else { continue };
        // A set without partitions commits nothing, which would hide this bug.
        state.has_partitions |= is_planted("appends stay in the old set");
        if is_planted("progress outlives its epoch") && state.reached.is_empty() {
            let links = replicator.links.iter().filter(|(_, link)| link.is_up);
            state.reached = links
                .map(|(peer, it)| (peer.node, it.sending.sent))
                .collect();
        }
    }
    for set in Vec::from_iter(replicator.roles.keys().copied()) {
        replicator.update_active(set);
    }
}
