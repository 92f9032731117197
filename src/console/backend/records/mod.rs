//! The console's routes that read and write records, through the Kafka protocol as the caller.
//!
//! `query` parses a read, and `read` runs it: `starts` finds where each partition begins, `scanner`
//! fetches, `decode` turns binary formats into JSON, `filter` selects, `page` keeps a bounded
//! result, and `encode` formats it. The server keeps nothing between reads: `cursor` has the
//! positions. `backward` drives the scanner from the newest records, and `listed` to given
//! offsets. `produce` writes records.
//!
//! A search `expression` becomes a `condition`. `field` and `otlp` find its values in a record, and
//! `comparison` and `operand` compare them.

mod backward;
mod columns;
mod comparison;
mod condition;
mod consumer_offsets;
mod cursor;
mod decode;
mod encode;
mod expression;
mod field;
mod filter;
mod listed;
mod number;
mod operand;
mod otlp;
mod page;
mod produce;
mod query;
mod read;
mod scanner;
mod slots;
mod starts;
mod temporal;
mod text;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::api::{ApiError, ApiRequest, ApiResponse, Method};
use query::Query;
use slots::Slots;
use thalweg_client::Admin;
use thalweg_schema::Registry;

/// The searches and exports that may run at a time, for all users together.
static SEARCHES: Slots = Slots::new(2);
/// How long a search waits for a slot. A filtered tail holds one for a moment each second.
const SLOT_WAIT: Duration = Duration::from_secs(1);

/// Returns the limit on the decompressed size of a batch, which depends on the broker's memory.
pub type DecompressionLimit = fn(batch: &[u8]) -> usize;

/// Answers a request for `topics/TOPIC/records`, or for `read` below it, which is a GET with
/// schema files in its body. It blocks for up to the 30 s of a search.
pub fn respond(
    request: &ApiRequest,
    admin: &Admin,
    topic: &str,
    limit: DecompressionLimit,
    registry: Option<&Arc<Registry>>,
) -> Result<ApiResponse, ApiError> {
    let read = || get(&Query::parse(request)?, admin, topic, limit, registry);
    match request.method {
        Method::Get => read(),
        Method::Post if request.is_read_of_records() => read(),
        Method::Post if !request.query.is_empty() => Err(ApiError::bad_request(
            "a POST takes no parameters; each record may have a field partition",
        )),
        Method::Post => produce::respond(&request.body, admin, topic, registry),
        Method::Delete => Err(ApiError::not_found("records cannot be deleted here")),
    }
}

fn get(
    query: &Query,
    admin: &Admin,
    topic: &str,
    limit: DecompressionLimit,
    registry: Option<&Arc<Registry>>,
) -> Result<ApiResponse, ApiError> {
    let busy = || {
        let message = "two searches or exports are running: try again when one has ended";
        ApiError::new(429, "too_many_searches", message)
    };
    let slot = query
        .is_search_or_export()
        .then(|| SEARCHES.acquire(SLOT_WAIT));
    let _slot = slot.map(|slot| slot.ok_or_else(busy)).transpose()?;
    // The thread is new, because an unprivileged one cannot raise its priority again.
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("console-read".to_owned());
        let thread = builder.spawn_scoped(scope, || {
            thalweg_runtime::lower_priority();
            read::respond(query, admin, topic, limit, registry)
        });
        let no_thread = |error| ApiError::unavailable(format!("cannot start a thread: {error}"));
        let ended = thread.map_err(no_thread)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
