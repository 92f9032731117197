//! The metrics of tiered storage. Each shard counts the partitions that it leads.

use thalweg_base::{Metric, Reading};
use thalweg_tier::Status;

static BYTES: Metric = Metric::gauge("thalweg_remote_bytes", "Bytes in the object store.");
static DUE: Metric = Metric::gauge(
    "thalweg_remote_due_bytes",
    "Local bytes that are past their local retention, and wait for their upload.",
);
static UNLOADED: Metric = Metric::gauge(
    "thalweg_remote_unloaded_partitions",
    "Tiered partitions whose objects are not listed yet, so that only local records can be read.",
);
static MISSING: Metric = Metric::gauge(
    "thalweg_remote_missing_ranges",
    "Ranges of offsets that the object store lacks, or has returned damaged.",
);
static ERRORS: Metric = Metric::counter(
    "thalweg_remote_errors_total",
    "Requests to the object store that have failed.",
);
static UPLOADED: Metric = Metric::counter(
    "thalweg_remote_uploaded_bytes_total",
    "Bytes that were uploaded to the object store.",
);
static FETCHED: Metric = Metric::counter(
    "thalweg_remote_fetched_bytes_total",
    "Bytes that were requested from the object store.",
);

pub(super) fn readings(status: Status, out: &mut Vec<Reading>) {
    let values = [
        (&BYTES, status.remote_bytes),
        (&DUE, status.due_bytes),
        (&UNLOADED, status.unloaded_partitions),
        (&MISSING, status.missing_ranges),
        (&ERRORS, status.errors),
        (&UPLOADED, status.uploaded_bytes),
        (&FETCHED, status.fetched_bytes),
    ];
    out.extend(values.map(|(metric, value)| Reading::whole(metric, value)));
}
