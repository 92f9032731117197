//! Tests of which item of an OTLP record matches, and which one its row shows.

use super::super::super::columns::Columns;
use super::super::super::decode::{Decoded, Decoding};
use super::typed::record;
use super::*;

const METRICS: &str = r#"{"resource_metrics":[
    {"resource":{"host.name":"web-01"},"scope_metrics":[{"metrics":[
        {"name":"cpu","kind":"gauge","data_points":[{"value":0.9}]}]}]},
    {"resource":{"host.name":"web-07","metrics.source":"a"},"scope_metrics":[{"metrics":[
        {"name":"mem","kind":"gauge","data_points":[{"value":0.1}]},
        {"name":"cpu","kind":"gauge","data_points":[{"value":0.2,"attributes":{"state":"idle"}},
            {"value":0.7,"attributes":{"name":"sda","kind":"Pod"},"flags":1}]}]}]}]}"#;
const TRACES: &str = r#"{"resource_spans":[{"scope_spans":[{"spans":[
    {"name":"a","kind":"CLIENT","status":{"code":"UNSET"}},
    {"name":"b","kind":"SERVER","parent_span_id":"01","status":{"code":"ERROR"},
        "events":[{"name":"exception","attributes":{"exception.type":"Timeout"}}]}]}]}]}"#;

/// Returns the cell that `column` has in the row of a record, or nothing if that does not match.
fn shown(json: &str, parameter: &str, text: &str, column: &str) -> String {
    let format = match json {
        METRICS => "otlp_metrics",
        _ => "otlp_traces",
    };
    let value = Decoding {
        json: Some(json.to_owned()),
        format: Some(format),
        ..Decoding::default()
    };
    let (record, key) = (&record(b"", b""), Decoding::default());
    let decoded = Decoded { record, key, value };
    let columns: Columns = column.parse().unwrap();
    let selected = filter(parameter, text, false).expect(text).select(&decoded);
    let cell = |it: Selected<'_>| {
        columns
            .cells(&decoded, it.item.as_ref())
            .remove(0)
            .expect(text)
    };
    selected.map(cell).unwrap_or_default()
}

#[test]
fn one_data_point_meets_all_conditions_however_their_paths_begin() {
    for (text, expected) in [
        ("metrics.name = mem and value > 0.5", ""),
        ("metrics.name = mem and value > 0", "0.1"),
        ("metrics[1].name = cpu and value > 0.8", ""),
        ("metrics[1].name = cpu and value > 0.5", "0.7"),
        (
            "resource_metrics.resource.host.name = web-07 and value > 0.8",
            "",
        ),
        (
            "name = cpu and data_points.attributes.state = idle and value > 0.5",
            "",
        ),
        (
            "host.name = web-07 and name = mem and name = cpu and value > 0.8",
            "",
        ),
        (
            "host.name = web-07 and name = mem and name = cpu and value > 0.5",
            "0.1",
        ),
        ("resource.attributes.host.name = web-07", "0.1"),
        ("metrics.source = a", "0.1"),
        ("name = sda", "0.7"),
        ("kind = Pod", "0.7"),
        ("host.name = web-07 and flags", "0.7"),
        ("flags and host.name = web-07", "0.7"),
        ("host.name = web-07 value > 0.5", "0.7"),
    ] {
        for column in [
            "value",
            "resource_metrics.scope_metrics.metrics.data_points.value",
        ] {
            assert_eq!(shown(METRICS, "field", text, column), expected, "{text}");
        }
    }
}

#[test]
fn a_span_is_found_by_each_spelling_of_its_enums_and_by_its_events() {
    for (text, expected) in [
        ("status.code != ERROR", "a"),
        ("status.code != 0", "b"),
        ("status.code = 2", "b"),
        ("status.code = STATUS_CODE_ERROR", "b"),
        ("kind = 2", "b"),
        ("kind = SPAN_KIND_CLIENT", "a"),
        ("kind = SERVER and parent_span_id", "b"),
        ("kind = CLIENT and parent_span_id", ""),
        ("exception.type = Timeout", "b"),
        ("events.exception.type = Timeout and kind = CLIENT", ""),
    ] {
        assert_eq!(
            shown(TRACES, "field", text, "name").trim_matches('"'),
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_text_search_shows_an_item_that_has_the_text() {
    for parameter in ["contains", "regex"] {
        assert_eq!(
            shown(METRICS, parameter, "web-07", "host.name"),
            "\"web-07\""
        );
        assert_eq!(shown(METRICS, parameter, "idle", "value"), "0.2");
        assert_eq!(
            shown(TRACES, parameter, "Timeout", "exception.type"),
            "\"Timeout\""
        );
    }
}
