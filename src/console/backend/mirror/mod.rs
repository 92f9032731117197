//! The route that shows what `thalweg mirror run` has last reported to this cluster, and the check
//! for changes that would break a copy.

mod report;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::cache::{Cache, items_kept_for};
use super::{REQUEST_TIMEOUT, RETRY_TIMEOUT, api_error};
use crate::api::{ApiError, ApiRequest};
use thalweg_base::Span;
use thalweg_base::failure::{Cause, Failure};
use thalweg_client::admin::configs::ConfigResource;
use thalweg_client::nonblocking::Driver;
use thalweg_client::{Admin, Client, Pool, lock, shown};
use thalweg_mirror::{STATE_TOPIC, Side, Status, Timing};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult as Config;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

/// A status is kept for this many times as long as it took to read. Its cost depends on the copies,
/// on all partitions of the cluster, and on how far the state topic is compacted.
const LIFETIME_PER_READ_TIME: u32 = 4;
/// With the age of a report, this must stay well below `Timing::stale`.
const LIFETIME_MAX: Duration = Duration::from_secs(8);

pub(super) struct Mirror {
    statuses: Cache<Arc<Status>>,
    /// The driver changes the timeouts of its connections, so no other route may reuse them.
    pool: Arc<Pool>,
    /// Held during a read, which needs about 3 KiB for each copy, so that users take turns.
    reading: Mutex<()>,
}

impl Mirror {
    pub fn new() -> Self {
        Self {
            statuses: Cache::new(Duration::from_secs(1)),
            pool: Arc::default(),
            reading: Mutex::default(),
        }
    }

    pub fn respond(
        &self,
        request: &ApiRequest,
        user: &str,
        admin: &Admin,
    ) -> Result<Value, ApiError> {
        // The wait for another request counts too.
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let read = || {
            let started = Instant::now();
            let status = self.read(admin.connect()?, deadline)?;
            let lifetime = (started.elapsed() * LIFETIME_PER_READ_TIME).min(LIFETIME_MAX);
            Ok((Arc::new(status), items_kept_for(lifetime)))
        };
        let status = self.statuses.get(user, "", read).map_err(api_error)?;
        let now_ms = jiff::Timestamp::now().as_millisecond();
        report::report(request, &status, now_ms)
    }

    pub fn clear(&self) {
        self.statuses.clear();
    }

    pub fn release_idle(&self) {
        self.pool.close_idle();
        self.statuses.remove_expired();
    }

    fn read(&self, mut client: Client, deadline: Instant) -> Result<Status, Failure> {
        // A cluster without a mirror costs this one request, and none of the driver's threads.
        let metadata = client.metadata(Some(STATE_TOPIC))?;
        let code = metadata.topics.first().map_or(0, |it| it.error_code);
        if code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(Status::default());
        }
        let mut connector = client.connector().clone();
        connector.check_allowed(code, STATE_TOPIC)?;
        connector.pool = Some(Arc::clone(&self.pool));
        let driver = Driver::new(connector.config.client_id);
        let mut net = driver.with_cluster(Side::Target, connector.clone(), client.address());
        net.deadline = Some(deadline);
        drop(client);
        let timing = Timing {
            command: Span::millis(RETRY_TIMEOUT.as_millis() as u64),
            request: Timing::default().metadata,
            ..Timing::default()
        };
        let _reading = lock(&self.reading);
        let status = net.block_on(thalweg_mirror::status(&net, &timing));
        // A user with Describe but without Read gets the denial in the words of the other routes.
        let denial = ErrorCode::TopicAuthorizationFailed;
        if (status.as_ref()).is_err_and(|it| it.cause == Cause::Broker(denial.code())) {
            connector.check(denial.code(), None, STATE_TOPIC)?;
        }
        status
    }
}

/// Returns a topic's `mirror.state`. Brokers leave it out of the configs if it is `none`.
pub(super) fn state_of(configs: &[Config]) -> &str {
    let config = configs.iter().find(|it| it.name.as_str() == MIRROR_STATE);
    let value = config.and_then(|it| it.value.as_deref());
    value.unwrap_or(MirrorState::None.name())
}

/// Refuses a change to a topic that is `mirroring` or `read-only`, if the user may read its
/// configs. The brokers allow such a change, but its two sides would then differ for good.
pub(super) fn check_not_mirrored(name: &str, change: &str, admin: &Admin) -> Result<(), ApiError> {
    let configs = match admin.describe_configs(ConfigResource::Topic(name)) {
        Err(failure) if failure.is_retriable() => return Err(api_error(failure)),
        described => described.unwrap_or_default(),
    };
    let state = state_of(&configs);
    if state == MirrorState::None.name() {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "{} has {MIRROR_STATE}={state}: {change} would make it differ from the other cluster's \
         topic",
        shown(name)
    )))
}
