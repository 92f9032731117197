//! Access to a cluster for clients that encode their own requests, such as the mirror.

use bytes::Bytes;

use super::logins::Logins;
use super::{ClientSocket, Cluster, Reply};

impl Cluster {
    /// Gives a cluster that has not started another id than the first cluster of its test.
    pub fn use_other_id(&mut self) {
        self.processes += 1_000;
    }

    /// Makes a cluster that has not started require logins and enforce ACLs.
    pub fn require_logins(&mut self) {
        (self.authenticates, self.logins) = (true, Some(Logins::new(0)));
    }

    /// Sends a request frame with its length prefix.
    pub fn send_encoded(&mut self, end: ClientSocket, frame: Bytes) {
        self.send_after_login(end, frame);
    }

    /// Returns the next response frame of a connection, without its length prefix.
    pub fn next_frame(&mut self, end: ClientSocket) -> Reply<Bytes> {
        match self.take_frame(end) {
            Some(frame) => Reply::Received(frame),
            None if self.closed.contains(&end) => Reply::Lost,
            None => Reply::Pending,
        }
    }
}
