//! The client as futures over a `Network`, which `Driver` and the simulator implement.
//!
//! `tasks` has calls and retries, `routing` the metadata, `partitions` and `batches` the requests
//! to leaders, `groups` those to coordinators, and `admin` and `access` those to any broker.

pub mod access;
pub mod admin;
pub mod batches;
mod driver;
pub mod groups;
pub mod network;
pub mod partitions;
pub mod routing;
pub mod tasks;

use thalweg_base::Span;

pub use driver::Driver;

/// The intervals and timeouts of a procedure. The simulator shortens them.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long a command other than `run` waits for the clusters and for its conditions.
    pub command: Span,
    /// The timeout of a request.
    pub request: Span,
    /// The timeout of a Metadata request, which another broker can answer instead.
    pub metadata: Span,
    /// The pause before something that has failed is tried again.
    pub retry: Span,
    /// How long a fetch waits for new records.
    pub fetch_wait: Span,
    /// How often checkpoints and progress are stored.
    pub checkpoint: Span,
    /// How often leaders, new topics, configs, ACLs and quotas are looked up.
    pub topics: Span,
    /// How often the offsets of groups are copied.
    pub groups: Span,
    /// How long a source must stay unchanged before its topic is promoted.
    pub quiet: Span,
    /// The age at which a measured lag counts as unknown.
    pub stale: Span,
    /// The age at which an open transaction counts as hanging.
    pub transaction: Span,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            command: Span::seconds(60),
            request: Span::seconds(30),
            metadata: Span::seconds(5),
            retry: Span::millis(250),
            fetch_wait: Span::millis(250),
            checkpoint: Span::seconds(1),
            topics: Span::seconds(5),
            groups: Span::seconds(5),
            quiet: Span::seconds(10),
            stale: Span::seconds(30),
            // Kafka's default for transaction.max.timeout.ms.
            transaction: Span::seconds(900),
        }
    }
}

impl Timing {
    /// Returns how long a fetch waits for records that are known to exist. Kafka before 3.8 cancels
    /// a read from its remote tier after that time (KIP-1018).
    pub fn stored_wait(&self) -> Span {
        Span(self.request.0 / 3)
    }
}
