//! Tries each operation of tiered storage under a scratch key, and asks the running broker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use thalweg_admin::BrokerConfig;
use thalweg_base::failure::Failure;
use thalweg_client::Connector;
use thalweg_runtime::store::{ObjectBody, StoreError, StoreOp, StoreOutput};
use thalweg_store::Store;
use thalweg_wire::codes::CLEANUP_HOLDS;

use super::finding::Finding;
use crate::settings::tiering;

const AREA: &str = "tiered storage";
/// The reason under which a broker reports that it waits for the store.
const HOLD: &str = "remote_store";
const TIMEOUT: Duration = Duration::from_secs(10);
const CONTENT: &[u8] = b"written by thalweg doctor";

/// One operation, its correct result, and what another result means.
type Probe = (&'static str, StoreOp, StoreOutput, &'static str);

/// Checks the store of `remote.log.storage.url`, if that is set.
///
/// # Errors
/// The URL is malformed, or an option is unknown or invalid.
pub fn check(broker: &BrokerConfig) -> Result<Vec<Finding>, Failure> {
    let (Some(bucket), Some(url)) = (tiering::open_bucket(broker)?, tiering::url(broker)) else {
        return Ok(Vec::new());
    };
    if bucket.directory().is_some_and(|path| !path.exists()) {
        let found = format!("{url} does not exist; the broker creates it, without any objects");
        return Ok(vec![Finding::ok(AREA, "bucket", found).advice([""; 0])]);
    }
    let store = Store::start(bucket, 1)
        .map_err(|error| Failure::unavailable(format!("cannot start a thread: {error}")))?;
    let mut findings = Vec::new();
    for (what, op, expected, otherwise) in probes() {
        let started = Instant::now();
        let found = match store.call(op, TIMEOUT) {
            Ok(output) if output == expected => {
                let found = format!("{url}: {} ms", started.elapsed().as_millis());
                findings.push(Finding::ok(AREA, what, found));
                continue;
            }
            Ok(_) => format!("{url}: {otherwise}"),
            Err(error) => format!("{url}: {error}"),
        };
        findings.push(Finding::ok(AREA, what, found).problem([""; 0]));
        // The other operations need the object.
        if what == "put" {
            return Ok(findings);
        }
    }
    if pages_listings(&store) == Ok(false) {
        let found = format!(
            "{url}: a listing ends after its first page, so most objects of a large partition \
             would count as missing. The store must support ListObjectsV2"
        );
        findings.push(Finding::ok(AREA, "paging", found).problem([""; 0]));
    }
    Ok(findings)
}

/// Stores two objects, and returns whether a listing finds both with pages of one.
fn pages_listings(store: &Store) -> Result<bool, StoreError> {
    let prefix = scratch_prefix();
    let keys = ["first", "second"].map(|name| format!("{prefix}/{name}"));
    let put = |key| {
        let body = ObjectBody::new(|| vec![CONTENT.into()]);
        store.call(StoreOp::Put { key, body }, TIMEOUT).map(drop)
    };
    let stored = keys.clone().into_iter().try_for_each(put);
    let result = stored.and_then(|()| store.continues_listings(&prefix, TIMEOUT));
    for key in keys {
        // The probe `delete` reports a store that refuses this.
        let _ = store.call(StoreOp::Delete { key }, TIMEOUT);
    }
    result
}

fn scratch_prefix() -> String {
    format!("doctor/{}", uuid::Uuid::new_v4().simple())
}

/// Returns what keeps the broker at `listen`, if one runs there, from moving records. Only it can
/// tell that a working bucket is not the cluster's.
pub fn check_running(connector: &Connector, listen: &str) -> Option<Finding> {
    let mut client = connector.connect(listen).ok()?;
    let response = client.describe_cluster(&[CLEANUP_HOLDS]).ok()?;
    let field = response.unknown_tagged_fields.get(&CLEANUP_HOLDS)?;
    let mut holds: BTreeMap<String, String> = serde_json::from_slice(field).ok()?;
    Some(Finding::ok(AREA, "broker", holds.remove(HOLD)?).problem([""; 0]))
}

fn probes() -> [Probe; 5] {
    let prefix = scratch_prefix();
    let key = || format!("{prefix}/probe");
    let list = || StoreOp::List {
        prefix: prefix.clone(),
        count_max: 2,
    };
    let (body, range) = (ObjectBody::new(|| vec![CONTENT.into()]), 3..10);
    let listed = StoreOutput::Listing(vec![(key(), CONTENT.len() as u64)]);
    let (read, none) = (CONTENT[3..10].into(), StoreOutput::Listing(Vec::new()));
    let stale = "a listing lacks the object just written, so this store could hide records";
    let wrong = "a range of the object just written has other bytes";
    let kept = "a deleted object is still listed";
    [
        (
            "put",
            StoreOp::Put { key: key(), body },
            StoreOutput::Done,
            "",
        ),
        ("list", list(), listed, stale),
        (
            "get",
            StoreOp::Get { key: key(), range },
            StoreOutput::Bytes(read),
            wrong,
        ),
        (
            "delete",
            StoreOp::Delete { key: key() },
            StoreOutput::Done,
            "",
        ),
        ("list again", list(), none, kept),
    ]
}
