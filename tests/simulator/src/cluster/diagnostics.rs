//! Reads what a node reports that it is waiting for.

use super::{Cluster, Reply};
use crate::broker::text;
use thalweg_shard::{AWAITED_TAG, Awaited};
use thalweg_wire::messages::*;

impl Cluster {
    /// Returns the peers that a starting node reports it is waiting for, to a client named
    /// `software`. Returns `None` if the node is ready or closes the connection.
    pub fn awaited(&mut self, node: usize, software: &str) -> Option<Vec<u16>> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(software))
            .with_client_software_version(text("1"));
        let sent = self.send_request(node, &request, 3).expect("it listens");
        let mut reply = Reply::Pending;
        self.until("it responds or disconnects", |cluster| {
            reply = cluster.reply::<ApiVersionsRequest>(sent);
            !matches!(reply, Reply::Pending)
        });
        let Reply::Received(response) = reply else {
            return None;
        };
        let tag = response.unknown_tagged_fields.get(&AWAITED_TAG)?;
        let awaited = Awaited::decode(tag).expect("it can be read");
        Some(awaited.iter().map(|one| one.node).collect())
    }
}
