//! Clients that connect before this node has joined its cluster. They are disconnected and retry.
//! The `thalweg` CLI first gets the list of nodes that this node is waiting for.

use std::collections::BTreeMap;

use bytes::Bytes;

use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::event::Receive;
use thalweg_runtime::{Actions, Block, BlockPool, ConnectionId, Send};
use thalweg_wire::awaited::{AWAITED_TAG, Awaited};
use thalweg_wire::messages::ApiVersionsResponse;
use thalweg_wire::{ErrorCode, Request, RequestHeader, reply, request};

use crate::message::Message;
use thalweg_framing::{Inbound, NextFrame};

/// The maximum number of early clients, each of which stays for at most `REQUEST_TIMEOUT`.
const CLIENTS_MAX: usize = 64;
const REQUEST_TIMEOUT: Span = Span::seconds(1);
/// The request size limit, which is enough for any client's first request.
const REQUEST_BYTES_MAX: ByteCount = ByteCount::kib(4);

pub use thalweg_wire::awaited::OWN_SOFTWARE;

#[derive(Debug)]
struct EarlyClient {
    since: Ticks,
    inbound: Inbound,
    is_receiving: bool,
    is_closing: bool,
}

/// The connections of one shard that arrived before the node joined its cluster.
#[derive(Debug, Default)]
pub struct EarlyClients {
    all: BTreeMap<ConnectionId, EarlyClient>,
    pool: BlockPool,
    send: Vec<Send>,
    close: Vec<(ConnectionId, bool)>,
}

impl EarlyClients {
    pub fn new(pool: BlockPool) -> Self {
        Self {
            pool,
            ..Self::default()
        }
    }

    pub fn has(&self, id: ConnectionId) -> bool {
        self.all.contains_key(&id)
    }

    pub fn accepted(&mut self, id: ConnectionId, now: Ticks) {
        let is_one_too_many = self.all.len() >= CLIENTS_MAX;
        let client = EarlyClient {
            since: now,
            inbound: Inbound::new(REQUEST_BYTES_MAX),
            is_receiving: false,
            is_closing: false,
        };
        self.all.insert(id, client);
        if is_one_too_many {
            self.end(id, true);
        }
    }

    /// Handles the first request and closes the connection. `awaited` lists the missing nodes.
    pub fn received(
        &mut self,
        id: ConnectionId,
        block: Block,
        count: usize,
        awaited: impl FnOnce() -> Vec<Awaited>,
    ) {
        let Some(client) = self.all.get_mut(&id) else {
            return;
        };
        client.is_receiving = false;
        client.inbound.received(block);
        let frame = match client.inbound.next_frame() {
            NextFrame::Partial if count > 0 => return,
            NextFrame::Complete(frame) => Some(frame),
            NextFrame::Partial | NextFrame::InvalidLength { .. } => None,
        };
        let response = frame.and_then(|frame| not_ready_response(frame, awaited));
        let pieces = Vec::from_iter(response);
        if pieces.is_empty() {
            return self.end(id, true);
        }
        self.send.push(Send {
            connection: id,
            pieces,
        });
        self.end(id, false);
    }

    pub fn closed(&mut self, id: ConnectionId) {
        self.all.remove(&id);
    }

    /// Closes connections that have not sent a request in time.
    pub fn tick(&mut self, now: Ticks) {
        let late = self.all.iter();
        let late = late.filter(|(_, client)| now.since(client.since) >= REQUEST_TIMEOUT);
        let late: Vec<ConnectionId> = late.map(|(id, _)| *id).collect();
        late.into_iter().for_each(|id| self.end(id, true));
    }

    fn end(&mut self, id: ConnectionId, at_once: bool) {
        if let Some(client) = self.all.get_mut(&id).filter(|client| !client.is_closing) {
            client.is_closing = true;
            self.close.push((id, at_once));
        }
    }

    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        actions.send.append(&mut self.send);
        actions.close.append(&mut self.close);
        let idle = self.all.iter_mut();
        for (id, client) in idle.filter(|(_, it)| !it.is_receiving && !it.is_closing) {
            client.is_receiving = true;
            let buffer = client.inbound.take_buffer(&self.pool);
            actions.receive.push(Receive {
                connection: *id,
                into: buffer.into,
                want: buffer.want,
            });
        }
    }
}

/// Builds the response to the CLI's ApiVersions request. Returns `None` for other clients or
/// requests.
fn not_ready_response(mut frame: Bytes, awaited: impl FnOnce() -> Vec<Awaited>) -> Option<Bytes> {
    let header = RequestHeader::parse(&mut frame).ok()?;
    let Ok(Request::ApiVersions(request)) = request::decode(&header, frame) else {
        return None;
    };
    if request.client_software_name.as_str() != OWN_SOFTWARE {
        return None;
    }
    let mut response =
        ApiVersionsResponse::default().with_error_code(ErrorCode::BrokerNotAvailable.code());
    let tags = &mut response.unknown_tagged_fields;
    tags.insert(AWAITED_TAG, Awaited::encode(&awaited()));
    reply::encode(header.reply_to(), &response).ok()
}
