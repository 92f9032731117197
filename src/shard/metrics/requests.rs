//! Metrics of requests, by API.

use thalweg_base::{Metric, Reading, Span, SpanHistogram};
use thalweg_wire::ApiKey;

static REQUESTS: Metric =
    Metric::counter("thalweg_requests_total", "Decoded requests, by API.").by(&["api"]);
static REQUEST_SECONDS: Metric = Metric::histogram(
    "thalweg_request_seconds",
    "Time from the last byte of a request until its response is queued, by API. Produce includes \
     the flush; Fetch, JoinGroup and SyncGroup include the wait that the client asked for.",
)
.by(&["api"]);

/// The request count and latency of one API.
#[derive(Debug, Default)]
struct ApiMetrics {
    count: u64,
    latency: SpanHistogram,
}

/// Counts requests, and the bytes of replies.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    /// The metrics of the APIs that have had a request, indexed by API key.
    apis: Vec<Option<Box<ApiMetrics>>>,
    sent_bytes: u64,
}

impl RequestMetrics {
    /// Counts a decoded request.
    pub fn request(&mut self, api: ApiKey) {
        self.of(api).count += 1;
    }

    /// Records a reply of `bytes`, queued `latency` after the request's last byte arrived.
    pub fn reply(&mut self, api: ApiKey, latency: Span, bytes: usize) {
        self.of(api).latency.note(latency);
        self.sent_bytes += bytes as u64;
    }

    #[inline]
    fn of(&mut self, api: ApiKey) -> &mut ApiMetrics {
        let key = api as usize;
        if self.apis.len() <= key {
            self.apis.resize_with(key + 1, || None);
        }
        self.apis[key].get_or_insert_default()
    }

    /// Returns the total size of all replies.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    pub fn readings(&self, out: &mut Vec<Reading>) {
        for (key, metrics) in self.apis.iter().enumerate() {
            let (Ok(api), Some(metrics)) = (ApiKey::try_from(key as i16), metrics) else {
                continue;
            };
            let name = format!("{api:?}");
            out.push(REQUESTS.whole(&name, metrics.count));
            out.push(REQUEST_SECONDS.spread(name, metrics.latency));
        }
    }
}
