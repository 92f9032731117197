//! Gets the status from one of the bootstrap servers.

use super::{Status, copies, disk_retention, holds};
use crate::admin::Admin;
use crate::bootstrap::first_answer;
use crate::connector::split_servers;
use crate::waiting::Waiting;
use crate::{Failure, NodeNumbers};

impl Admin {
    /// Returns one broker's view of the cluster, with the number of its own set-aside copies.
    ///
    /// A sick node may greet a client and then send nothing large, as with a wrong MTU. So the
    /// bootstrap servers compete for the whole status, and not only for the connection.
    pub fn status(&self) -> Result<Status, Failure> {
        let servers = split_servers(&self.servers);
        let _waiting = Waiting::begin(|| format!("{} has not responded yet", servers.join(" or ")));
        let each = servers.iter().map(|it| Self::new(&self.connector, it));
        let is_final = |failure: &Failure| !failure.is_retriable();
        let status = first_answer(each.collect(), |it| it.query_status(), is_final);
        // This names the error of an empty list.
        status.unwrap_or_else(|| self.query_status())
    }

    fn query_status(&self) -> Result<Status, Failure> {
        let mut client = self.connect()?;
        let mut status = Status::gather(&mut client)?;
        // The node's advertised address may not be reachable from here.
        if let Some(node) = status.nodes.get_mut(&status.reported_by)
            && status.numbers == NodeNumbers::OfThalweg
        {
            node.copies = copies::count(&mut client);
            node.holds = holds::query(&mut client);
            node.disk_retention = disk_retention::query(&mut client);
        }
        status.query_own_faults(&mut client);
        Ok(status)
    }
}
