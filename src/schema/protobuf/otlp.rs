//! The metrics, logs and traces of the OpenTelemetry Protocol (OTLP), version 1.
//!
//! The numbers and types of the fields are the specification's. The JSON is shaped for a search:
//! attributes are an object, times are text, ids are hex, both types of a data point's number are
//! `value`, and a span has its `duration`. tests/nodes/metrics_pipeline.py compares the fields
//! with what the OpenTelemetry Collector writes.

use std::sync::LazyLock;

use super::types::{Form, Kind, Types};
use crate::limits::Budget;

/// A field that is `optional` here is left out if it is missing.
const FIELDS: &str = "syntax = 'proto3';
message Metrics { repeated ResourceMetrics resource_metrics = 1; }
message Logs { repeated ResourceLogs resource_logs = 1; }
message Traces { repeated ResourceSpans resource_spans = 1; }

message Attribute { option map_entry = true; string key = 1; Value value = 2; }
message Value { oneof value {
    string text = 1; bool boolean = 2; int64 integer = 3; double real = 4; List list = 5;
    Map map = 6; bytes binary = 7;
} }
message List { repeated Value values = 1; }
message Map { repeated Attribute values = 1; }
message Resource {
    repeated Attribute resource = 1; optional uint32 dropped_resource_attributes_count = 2;
    repeated Entity entity_refs = 3;
}
message Entity {
    optional string schema_url = 1; string type = 2; repeated string id_keys = 3;
    repeated string description_keys = 4;
}
message Scope {
    optional string name = 1; optional string version = 2; repeated Attribute attributes = 3;
    optional uint32 dropped_attributes_count = 4;
}

message ResourceMetrics {
    Resource resource = 1; repeated ScopeMetrics scope_metrics = 2; optional string schema_url = 3;
}
message ScopeMetrics {
    Scope scope = 1; repeated Metric metrics = 2; optional string schema_url = 3;
}
message Metric {
    string name = 1; optional string description = 2; optional string unit = 3;
    oneof kind {
        Numbers gauge = 5; Sum sum = 7; Histogram histogram = 9;
        Exponential exponential_histogram = 10; Summary summary = 11;
    }
    repeated Attribute metadata = 12;
}
enum Temporality { UNSPECIFIED = 0; DELTA = 1; CUMULATIVE = 2; }
message Numbers { repeated NumberPoint data_points = 1; }
message Sum {
    repeated NumberPoint data_points = 1; Temporality aggregation_temporality = 2;
    bool is_monotonic = 3;
}
message Histogram {
    repeated HistogramPoint data_points = 1; Temporality aggregation_temporality = 2;
}
message Exponential {
    repeated ExponentialPoint data_points = 1; Temporality aggregation_temporality = 2;
}
message Summary { repeated SummaryPoint data_points = 1; }
message NumberPoint {
    optional fixed64 start_time = 2; optional fixed64 time = 3;
    oneof value { double value = 4; sfixed64 value = 6; }
    repeated Exemplar exemplars = 5; repeated Attribute attributes = 7; optional uint32 flags = 8;
}
message HistogramPoint {
    optional fixed64 start_time = 2; optional fixed64 time = 3; fixed64 count = 4;
    optional double sum = 5; repeated fixed64 bucket_counts = 6;
    repeated double explicit_bounds = 7; repeated Exemplar exemplars = 8;
    repeated Attribute attributes = 9; optional uint32 flags = 10; optional double min = 11;
    optional double max = 12;
}
message ExponentialPoint {
    repeated Attribute attributes = 1; optional fixed64 start_time = 2; optional fixed64 time = 3;
    fixed64 count = 4; optional double sum = 5; sint32 scale = 6; fixed64 zero_count = 7;
    Buckets positive = 8; Buckets negative = 9; optional uint32 flags = 10;
    repeated Exemplar exemplars = 11; optional double min = 12; optional double max = 13;
    optional double zero_threshold = 14;
}
message Buckets { sint32 offset = 1; repeated uint64 bucket_counts = 2; }
message SummaryPoint {
    optional fixed64 start_time = 2; optional fixed64 time = 3; fixed64 count = 4; double sum = 5;
    repeated Quantile quantile_values = 6; repeated Attribute attributes = 7;
    optional uint32 flags = 8;
}
message Quantile { double quantile = 1; double value = 2; }
message Exemplar {
    optional fixed64 time = 2; oneof value { double value = 3; sfixed64 value = 6; }
    optional bytes span_id = 4; optional bytes trace_id = 5;
    repeated Attribute filtered_attributes = 7;
}

message ResourceLogs {
    Resource resource = 1; repeated ScopeLogs scope_logs = 2; optional string schema_url = 3;
}
message ScopeLogs {
    Scope scope = 1; repeated Log log_records = 2; optional string schema_url = 3;
}
message Log {
    optional fixed64 time = 1; int32 severity_number = 2; optional string severity_text = 3;
    Value body = 5; repeated Attribute attributes = 6;
    optional uint32 dropped_attributes_count = 7; optional fixed32 flags = 8;
    optional bytes trace_id = 9; optional bytes span_id = 10; optional fixed64 observed_time = 11;
    optional string event_name = 12;
}

message ResourceSpans {
    Resource resource = 1; repeated ScopeSpans scope_spans = 2; optional string schema_url = 3;
}
message ScopeSpans { Scope scope = 1; repeated Span spans = 2; optional string schema_url = 3; }
enum SpanKind {
    UNSPECIFIED = 0; INTERNAL = 1; SERVER = 2; CLIENT = 3; PRODUCER = 4; CONSUMER = 5;
}
message Span {
    bytes trace_id = 1; bytes span_id = 2; optional string trace_state = 3;
    optional bytes parent_span_id = 4; string name = 5; SpanKind kind = 6;
    optional fixed64 start_time = 7; optional fixed64 end_time = 8;
    repeated Attribute attributes = 9; optional uint32 dropped_attributes_count = 10;
    repeated Event events = 11; optional uint32 dropped_events_count = 12;
    repeated Link links = 13; optional uint32 dropped_links_count = 14; Status status = 15;
    optional fixed32 flags = 16;
}
message Event {
    optional fixed64 time = 1; string name = 2; repeated Attribute attributes = 3;
    optional uint32 dropped_attributes_count = 4;
}
message Link {
    bytes trace_id = 1; bytes span_id = 2; optional string trace_state = 3;
    repeated Attribute attributes = 4; optional uint32 dropped_attributes_count = 5;
    optional fixed32 flags = 6;
}
enum StatusCode { UNSET = 0; OK = 1; ERROR = 2; }
message Status { optional string message = 2; StatusCode code = 3; }";

pub static TYPES: LazyLock<Types> = LazyLock::new(types);

/// One of the three kinds of telemetry.
#[derive(Debug, PartialEq, Eq)]
pub struct Signal {
    pub format: &'static str,
    message: &'static str,
    /// The JSON with which a list of data points, log records or spans begins.
    pub items: &'static str,
}

pub static SIGNALS: [Signal; 3] = [
    Signal {
        format: "otlp_metrics",
        message: "Metrics",
        items: "\"data_points\":[{",
    },
    Signal {
        format: "otlp_logs",
        message: "Logs",
        items: "\"log_records\":[{",
    },
    Signal {
        format: "otlp_traces",
        message: "Traces",
        items: "\"spans\":[{",
    },
];

impl Signal {
    /// Returns the index of its message in `TYPES`.
    pub fn message(&self) -> usize {
        TYPES.by_full_name[self.message]
    }
}

fn types() -> Types {
    let parsed = super::parse(&[FIELDS.to_owned()], &mut Budget::default());
    let mut types = parsed.expect("the table of fields is valid");
    for index in &types.roots {
        let message = &mut types.messages[*index];
        message.form = match message.full_name.as_str() {
            "Value" | "List" | "Map" => Form::Wrapper,
            "Resource" | "Numbers" | "Sum" | "Histogram" | "Exponential" | "Summary" => {
                Form::Inline
            }
            "Span" => Form::Span,
            _ => message.form,
        };
        if message.form == Form::Span {
            // A span without a status has the code UNSET.
            let status = message.fields.iter().filter(|it| it.name == "status");
            message.implicit.extend(status.map(|it| it.number));
            message.implicit.sort_unstable();
        }
        for field in &mut message.fields {
            if field.name.ends_with("time") {
                field.kind = Kind::UnixNanos;
            } else if field.name.ends_with("_id") {
                field.kind = Kind::Hex;
            }
            // Empty lists would be a good part of each data point.
            if field.is_repeated {
                message.implicit.retain(|it| *it != field.number);
            }
        }
    }
    types
}
