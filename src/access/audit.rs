//! The events of the audit log.

use std::fmt::Debug;
use std::net::IpAddr;

use serde::Serialize;

use thalweg_base::WallMs;

/// The destination of audit events.
pub trait AuditSink: Debug + Send + Sync {
    /// Queues an event without blocking. A sink that is full drops the event and counts the loss.
    fn record(&self, at: WallMs, event: AuditEvent);

    /// Counts events that were dropped before they reached the sink.
    fn record_lost(&self, _count: u64) {}
}

/// A login, a denial or an administrative request. Equal events may be folded into one line.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct AuditEvent {
    pub event: AuditKind,
    /// The client's principal. For a failed login, the one that it claimed, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    pub host: IpAddr,
    /// The SASL mechanism or `TLS` for a login; otherwise the Kafka API.
    pub via: String,
    /// The ACL operation, such as `Write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<&'static str>,
    /// The resource, such as `Topic:orders`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The cause of a failure, or the content of a change. It never contains a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditKind {
    Login,
    LoginFailed,
    Denied,
    /// The log-only mode has let a request pass that enforcement would deny.
    WouldDeny,
    /// An administrative request was allowed. It may still have failed for another reason.
    Admin,
    /// A change of users, ACLs or quotas was committed.
    Changed,
}
