//! The side of a joining node: gets a node id and the members' addresses before the shards start.

use super::query::{Query, QueryKind, Response, open, seal};
use crate::config::Peer;
use crate::connection::framed;
use crate::hello::Proof;
use thalweg_base::NodeId;
use thalweg_cluster::roles::Role;
use thalweg_cluster::roster::{Admission, JoinRequest};

/// The state of a join. It does no I/O: the caller sends each `request` on a new connection to the
/// peer port of any member, and passes the frame that comes back to `on_response`.
pub struct JoinClient {
    request: JoinRequest,
    /// The secret to prove, and a second one to accept.
    secrets: Vec<Vec<u8>>,
    sent: Proof,
    members: Vec<Peer>,
    /// The cluster's name in the last response.
    cluster: String,
    /// Whether the id may be that of a member at another address, whose disk this node replaces.
    may_replace: bool,
}

/// The result of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinProgress {
    /// The cluster has committed this id for the node.
    Admitted(NodeId),
    /// Another request must follow, for this reason.
    Pending(String),
    Refused(String),
}

impl JoinClient {
    /// Prepares the join of the node at `address`, in the format of `Peer::address`. Without
    /// `node`, the cluster assigns an id, and the first request changes nothing.
    pub fn new(address: String, node: Option<NodeId>, secret: &[u8], other: Option<&[u8]>) -> Self {
        let is_chosen = node.is_some();
        let secrets = [secret].into_iter().chain(other);
        Self {
            request: JoinRequest {
                address,
                node,
                is_chosen,
                role: Role::Combined,
            },
            secrets: secrets.map(<[u8]>::to_vec).collect(),
            sent: Proof::default(),
            members: Vec::new(),
            cluster: String::new(),
            may_replace: true,
        }
    }

    /// Sets the node's role, which needs a chosen id.
    pub fn with_role(mut self, role: Role) -> Self {
        self.request.role = role;
        self
    }

    /// Gives up if a member at another address has the id, which is left from an earlier start.
    pub fn with_leftover_id(mut self) -> Self {
        self.may_replace = false;
        self
    }

    /// Returns the next request, with its length prefix. `nonce` must be random.
    pub fn request(&mut self, nonce: u64) -> Vec<u8> {
        let kind = QueryKind::Join(self.request.clone());
        let (frame, proof) = seal(&Query { nonce, kind }, None, &self.secrets[0]);
        self.sent = proof;
        framed(&frame)
    }

    /// Handles the response to the last request, given without its length prefix.
    pub fn on_response(&mut self, frame: &[u8]) -> JoinProgress {
        let secrets = self.secrets.iter().map(Vec::as_slice);
        let Some((response, _)) = open::<Response>(frame, Some(&self.sent), secrets) else {
            return JoinProgress::Refused("it has another secret, or is no Thalweg node".into());
        };
        self.members = response.peers().collect();
        self.cluster.clone_from(&response.cluster);
        if let Some(owner) = self.other_owner_of_id().filter(|_| !self.may_replace) {
            return JoinProgress::Refused(format!(
                "node {} is at {}, and this data directory has that id from a start at which it \
                 joined no cluster: empty the directory",
                owner.node.0,
                owner.address()
            ));
        }
        let pending = || JoinProgress::Pending("the node id is not committed yet".to_owned());
        match (response.admission, self.request.node) {
            (Some(Admission::Admitted), Some(node)) => JoinProgress::Admitted(node),
            (Some(Admission::Offered(node)), None) => {
                self.request.node = Some(node);
                pending()
            }
            (Some(Admission::Taken(why)), _) if !self.request.is_chosen => {
                self.request.node = None;
                JoinProgress::Pending(why)
            }
            (Some(Admission::Taken(why) | Admission::Refused(why)), _) => {
                JoinProgress::Refused(why)
            }
            (Some(Admission::Deferred(why)), _) => JoinProgress::Pending(why),
            _ => pending(),
        }
    }

    fn other_owner_of_id(&self) -> Option<&Peer> {
        let request = &self.request;
        let mut members = self.members.iter();
        members.find(|it| Some(it.node) == request.node && it.address() != request.address)
    }

    /// Returns the name of the cluster that has responded, which is empty if it has none yet.
    pub fn cluster_name(&self) -> &str {
        &self.cluster
    }

    /// Returns whether the last response named `local` as a member, or `None` before a response.
    pub fn is_member(&self, local: &Peer) -> Option<bool> {
        (!self.members.is_empty()).then(|| self.members.contains(local))
    }

    /// Returns the members that the last response named, with `local` in place of its own entry.
    pub fn peers_with(&self, local: &Peer) -> Vec<Peer> {
        let others = self.members.iter().filter(|peer| peer.node != local.node);
        others.chain([local]).cloned().collect()
    }
}
