//! Decodes very large requests and encodes very large replies on another thread.
//!
//! For 70,000 partitions either takes 5 to 20 ms, which would stall all other clients of the core.
//! Batch conversion (`produce::conversions`) is offloaded for the same reason.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use crate::clients::Clients;
use crate::machine::Shard;
use crate::message::{Decoded, Message, OffloadResult, Offloaded, RequestContext};
use thalweg_runtime::Errand;
use thalweg_wire::fetch_request::FetchBody;
use thalweg_wire::guard::ELEMENTS_MAX;
use thalweg_wire::produce_request::ProduceBody;
use thalweg_wire::{ApiKey, RequestHeader, WireError, request};

use super::{DECODER_PANICKED, has_large_response};

impl Shard {
    /// Decodes a request on another thread. The connection pauses meanwhile, to keep the order.
    pub(super) fn decode_offloaded(
        &mut self,
        context: RequestContext,
        header: RequestHeader,
        body: Bytes,
    ) {
        self.clients.hold_decoding(context.connection);
        self.offload(context, context.bytes, move || {
            let decode = AssertUnwindSafe(|| decode(&header, body));
            OffloadResult::Request {
                decoded: catch_unwind(decode).ok(),
                client_id: header.client_id,
            }
        });
    }

    pub(super) fn offload(
        &mut self,
        context: RequestContext,
        held: usize,
        work: impl FnOnce() -> OffloadResult + Send + 'static,
    ) {
        self.requests.offloaded.grow(held);
        self.turn.errands.push(Errand(Box::new(move || {
            let product = work();
            Message::Offloaded(Box::new(Offloaded {
                context,
                held,
                product,
            }))
        })));
    }

    pub(crate) fn on_offload_done(&mut self, ended: Offloaded) {
        let Offloaded {
            context,
            held,
            product,
        } = ended;
        self.requests.offloaded.shrink(held);
        match product {
            OffloadResult::Reply(frame) => self.send_reply(context, frame),
            OffloadResult::Batches(converted) => self.batches_converted(context, converted),
            OffloadResult::Request { .. } if self.clients.is_gone(context.connection) => {}
            OffloadResult::Request { client_id, decoded } => {
                if !has_large_response(context.to.api) {
                    self.clients.resume_decoding(context.connection);
                }
                match decoded {
                    Some(Ok(Decoded::Produce(request))) => {
                        let mut call = self.new_produce_call(context);
                        call.request = request;
                        self.produce(call, client_id.as_deref());
                    }
                    Some(Ok(Decoded::Fetch(request))) => {
                        self.fetch(context, request, client_id.as_deref())
                    }
                    Some(Ok(Decoded::Other(request))) => {
                        self.handle_request(context, *request, client_id)
                    }
                    Some(Err(error)) => self.clients.refuse_undecoded(context, &error),
                    None => self.clients.refuse_undecoded(context, &DECODER_PANICKED),
                }
            }
        }
    }
}

impl Clients {
    /// Closes the connection once the requests before this one are answered.
    pub(super) fn refuse_undecoded(
        &mut self,
        context: RequestContext,
        why: &dyn std::fmt::Display,
    ) {
        let connection = self.connections.get_mut(context.connection);
        if let Some((connection, slot)) = connection.zip(context.slot) {
            connection.slots.fill(slot, Vec::new());
        }
        self.connections.refuse(context.connection, why, false);
        // A connection that is already closing must also notice that no reply is pending.
        self.connections.touch(context.connection);
    }
}

fn decode(header: &RequestHeader, body: Bytes) -> Result<Decoded, WireError> {
    Ok(match header.api {
        ApiKey::Produce => {
            let mut request = ProduceBody::default();
            request.decode(header, body, ELEMENTS_MAX)?;
            Decoded::Produce(request)
        }
        ApiKey::Fetch => Decoded::Fetch(FetchBody::decode(header, &body, ELEMENTS_MAX)?),
        _ => Decoded::Other(Box::new(request::decode(header, body)?)),
    })
}
