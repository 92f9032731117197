//! The types that serializers import without registering them.

use super::types::Form;

/// Their packages. A type of these that `FILES` lacks is shown by its wire type.
pub const PACKAGES: [&str; 3] = ["google.protobuf.", "google.type.", "confluent."];

/// The enum whose only value is JSON's null.
pub const NULL_VALUE: &str = "google.protobuf.NullValue";

pub const FILES: [&str; 3] = [
    "syntax = 'proto3'; package google.protobuf;
    message Any { string type_url = 1; bytes value = 2; }
    message Duration { int64 seconds = 1; int32 nanos = 2; }
    message Empty {}
    message FieldMask { repeated string paths = 1; }
    message Timestamp { int64 seconds = 1; int32 nanos = 2; }
    message BoolValue { bool value = 1; }
    message BytesValue { bytes value = 1; }
    message DoubleValue { double value = 1; }
    message FloatValue { float value = 1; }
    message Int32Value { int32 value = 1; }
    message Int64Value { int64 value = 1; }
    message StringValue { string value = 1; }
    message UInt32Value { uint32 value = 1; }
    message UInt64Value { uint64 value = 1; }
    enum NullValue { NULL_VALUE = 0; }
    message ListValue { repeated Value values = 1; }
    message Struct { map<string, Value> fields = 1; }
    message Value { oneof kind {
        NullValue null_value = 1; double number_value = 2; string string_value = 3;
        bool bool_value = 4; Struct struct_value = 5; ListValue list_value = 6;
    } }",
    "syntax = 'proto3'; package google.type;
    message Date { int32 year = 1; int32 month = 2; int32 day = 3; }
    message DateTime {
        int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
        int32 seconds = 6; int32 nanos = 7;
        oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
    }
    message TimeZone { string id = 1; string version = 2; }
    enum DayOfWeek {
        DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4;
        FRIDAY = 5; SATURDAY = 6; SUNDAY = 7;
    }
    enum Month {
        MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6;
        JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12;
    }
    message Interval {
        google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2;
    }
    message Decimal { string value = 1; }
    message LatLng { double latitude = 1; double longitude = 2; }
    message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }
    message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    "syntax = 'proto3'; package confluent.type;
    message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
];

pub fn form_of(full_name: &str) -> Form {
    match full_name.strip_prefix("google.protobuf.") {
        Some("Any") => Form::Any,
        Some("Timestamp") => Form::Timestamp,
        Some("Duration") => Form::Duration,
        Some("EnumValue") => Form::Object,
        Some(name) if name == "Struct" || name.ends_with("Value") => Form::Wrapper,
        None if full_name == "confluent.type.Decimal" => Form::Decimal,
        None if full_name == "google.type.DateTime" => Form::DateTime,
        _ => Form::Object,
    }
}
