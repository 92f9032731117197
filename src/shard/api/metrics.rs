//! Metrics of requests, by API.

use std::collections::BTreeMap;

use thalweg_base::{Metric, Reading, Span, SpanHistogram};
use thalweg_wire::ApiKey;

static REQUESTS: Metric = Metric::counter("thalweg_requests_total", "Decoded requests, by API.");
static REQUEST_SECONDS: Metric = Metric::histogram(
    "thalweg_request_seconds",
    "Time from the last byte of a request until its response is queued, by API. Produce includes \
     the flush; Fetch, JoinGroup and SyncGroup include the wait that the client asked for.",
);

/// The request count and latency of one API.
#[derive(Debug, Default)]
struct ApiMetrics {
    count: u64,
    latency: SpanHistogram,
}

/// Counts requests, and the bytes of replies.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    /// Metrics by API key.
    apis: BTreeMap<i16, ApiMetrics>,
    sent_bytes: u64,
}

impl RequestMetrics {
    /// Counts a decoded request.
    pub fn request(&mut self, api: ApiKey) {
        self.apis.entry(api as i16).or_default().count += 1;
    }

    /// Records a reply of `bytes`, queued `latency` after the request's last byte arrived.
    pub fn reply(&mut self, api: ApiKey, latency: Span, bytes: usize) {
        let metrics = self.apis.entry(api as i16).or_default();
        metrics.latency.note(latency);
        self.sent_bytes += bytes as u64;
    }

    /// Returns the total size of all replies.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    pub fn readings(&self, out: &mut Vec<Reading>) {
        for (key, metrics) in &self.apis {
            let Ok(api) = ApiKey::try_from(*key) else {
                continue;
            };
            let name = format!("{api:?}");
            out.push(Reading::whole(&REQUESTS, metrics.count).of("api", name.clone()));
            out.push(Reading::spread(&REQUEST_SECONDS, metrics.latency).of("api", name));
        }
    }
}
