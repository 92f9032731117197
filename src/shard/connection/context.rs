//! A decoded request, and what its response needs to know about it.

use super::slots::Slot;
use thalweg_base::Ticks;
use thalweg_runtime::ConnectionId;
use thalweg_wire::fetch_request::FetchBody;
use thalweg_wire::produce_request::ProduceBody;
use thalweg_wire::{ReplyTo, Request};

/// A request that another thread has decoded.
#[derive(Debug)]
pub enum Decoded {
    Produce(ProduceBody),
    Fetch(FetchBody),
    Other(Box<Request>),
}

/// The routing and encoding information for the response to a client request.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    pub connection: ConnectionId,
    /// The response's position in the connection's order, or `None` for acks=0.
    pub slot: Option<Slot>,
    pub to: ReplyTo,
    /// The client's API version, if the request was converted from one that is not decoded
    /// (`wire::old_admin`, `wire::later`).
    pub client_version: Option<i16>,
    /// The size of the request frame.
    pub bytes: usize,
    /// When the request was decoded; its latency counts from here.
    pub since: Ticks,
    /// The timeout of an admin request: see `api::deadlines`.
    pub timeout_ms: u16,
}

/// How the broker's next SASL message is sent.
#[derive(Clone, Copy, Debug)]
pub enum LoginReply {
    /// In a SaslAuthenticate response.
    Response(RequestContext),
    /// As a bare frame, after SaslHandshake version 0.
    Raw(ConnectionId, Slot),
}

impl LoginReply {
    pub fn connection(self) -> ConnectionId {
        match self {
            Self::Response(context) => context.connection,
            Self::Raw(connection, _) => connection,
        }
    }

    pub fn slot(self) -> Option<Slot> {
        match self {
            Self::Response(context) => context.slot,
            Self::Raw(_, slot) => Some(slot),
        }
    }
}
