//! Tests of times, durations, arrays, `and` and OTLP, by example and against a model.

use jiff::Timestamp;
use jiff::tz::Offset;

use super::super::super::decode::{Decoded, Decoding};
use super::*;

const CALL: &str = r#"{"day": "2026-11-22", "at": "2026-11-22T12:00:00.5Z", "ms": 1795348800500,
    "took": "10s", "iso": "P0M2DT3.5S", "clock": "09:30:00", "tags": ["eu", "prod"], "none": [],
    "metrics": [{"name": "cpu", "value": 0.5}, {"name": "disk", "value": 0.9}], "up": true,
    "service.name": "shop", "host": "web-07", "state": "open", "terms and conditions": 1,
    "born": {"year": 2026, "month": 1, "day": 2}, "event": {"@type": "t/shop.Paid"}, "nil": null}"#;

#[test]
fn a_search_finds_what_a_user_means() {
    let found = "day >= 2026-11-22 | day = 2026-11-22 | day = 20779 | at = 2026-11-22 \
        | at >= 2026-11-22T12:00:00Z | at >= 2026-11-22T13:00:00+01:00 | at > 2026-11-22 11:00 \
        | at = \"2026-11-22T12:00:00.500Z\" | at = 1795348800500 | ms > 2026-11-22T12:00:00Z \
        | at > -9000 weeks | took > 2s | took > \"2s\" | took = 10000ms | iso > 2d | clock < 10:00 \
        | tags = prod | tags != dev | none != dev | none = [] | tags = eu and tags = prod \
        | metrics.name = cpu | metrics[*].name = disk | metrics.name = disk AND metrics.value > .8 \
        | metrics.name = cpu && metrics.name = disk | service.name = shop | host = web* \
        | host = *b-*7 | state = paid or open | state = 'paid' or \"open\" and up and nil = null \
        | terms and conditions = 1 | born < 2026-02-01 | event.@type = Paid \
        | event.@type = shop.Paid | host = web-07 and up | up and host = web-07 \
        | host = web-07 ms > 1 | metrics.name != mem | metrics.name != cpu and metrics.value > 0.8";
    let missed = "day < 2026-11-22 | at <= 2026-11-22T12:00:00Z | at > 2026-11-22T12:00:00-01:00 \
        | at = 2026-11-21 | took < 3s | tags != prod | metrics.name = cpu and metrics.value > 0.8 \
        | host = \"web*\" | host = web*8 | host = web-0*-07 | state != paid or open | nil > 1 \
        | took > 2s and absent | event.@type = aid | metrics.name != cpu \
        | host = web-07 and absent";

    for (texts, expected) in [(found, true), (missed, false)] {
        for text in texts.split('|') {
            let filter = filter("field", text, false).expect(text);
            assert_eq!(
                (selects(&filter, CALL), filter.refusal()),
                (expected, None),
                "{text}"
            );
        }
    }
}

#[test]
fn a_comparison_of_unlike_kinds_is_refused_with_the_reason() {
    for (text, expected) in [
        (
            "took > 2",
            "whether took is greater than 2, because it is \"10s\": a duration is",
        ),
        ("took = 10", "its unit"),
        ("at > 5", "a time is compared with a time"),
        ("metrics.value > 80 ms", "without quotes or a unit"),
        ("ms = abc", "without quotes or a unit"),
        ("host > 5", "text in quotes"),
        ("up > 0", "true or false"),
        ("event = Paid", "one of its fields"),
    ] {
        let filter = filter("field", text, false).unwrap();

        assert!(!selects(&filter, CALL), "{text}");

        assert!(
            filter.refusal().expect(text).contains(expected),
            "{:?}",
            filter.refusal()
        );
    }
}

pub fn record(key: &[u8], value: &[u8]) -> Record {
    Record {
        offset: 0,
        timestamp: 0,
        key: Some(Bytes::copy_from_slice(key)),
        value: Some(Bytes::copy_from_slice(value)),
        headers: Vec::new(),
    }
}

#[test]
fn a_json_key_and_a_header_of_eight_bytes_are_searched() {
    let record = record(br#"{"id":7}"#, br#"[{"n":1,"id":8}]"#);
    let decoded = Decoder::new("t").decode(&record);

    for text in ["id = 7", "id = 8", "n = 1 and id = 7"] {
        assert!(
            filter("field", text, false)
                .unwrap()
                .select(&decoded)
                .is_some(),
            "{text}"
        );
    }
    for (text, expected) in [("h = 42", true), ("h > 41 and h < 42", false)] {
        let filter = filter("header", text, false).unwrap();
        assert_eq!(selects(&filter, 42_i64.to_be_bytes()), expected, "{text}");
    }
}

/// A field of each kind. A point has a small number in each, which `spell` turns into that kind.
const FIELDS: [&str; 4] = ["value", "time", "duration", "attributes.http.route"];

const HOST_PREFIXES: &[&str] = &[
    "",
    "resource.",
    "resource.attributes.",
    "resource_metrics.resource.",
];
const POINT_PREFIXES: &[&str] = &[
    "data_points.",
    "metrics[0].data_points[*].",
    "resource_metrics.scope_metrics.metrics.data_points.",
];

/// Returns one of the ways to write the value with this rank, and whether JSON quotes it.
fn spell(field: usize, rank: i64, random: &mut Random) -> (String, bool) {
    let time = Timestamp::from_millisecond(1_795_348_799_000 + 500 * rank).unwrap();
    let offset = Offset::constant(pick(random, &[-8, 0, 13]));
    let millis = [5, 500, 3_000, 10_000, 90_000][rank as usize];
    let spellings = match field {
        0 => [
            format!("{}", rank as f64 * 4.5),
            format!("{}e-1", rank * 45),
        ],
        1 => [
            time.to_string(),
            format!("{:.3}", time.display_with_offset(offset)),
        ],
        2 => [format!("{millis}ms"), format!("{}s", millis as f64 / 1e3)],
        _ => [format!("/r{rank}"), format!("/r{rank}")],
    };
    (pick(random, &spellings), field > 0)
}

/// Returns a record with the metrics of several hosts, and the host and the ranks of each point.
fn metrics(random: &mut Random) -> (String, Vec<(u64, [i64; 4])>) {
    let (mut resources, mut points) = (Vec::new(), Vec::new());
    for _ in 0..=random.below(3) {
        let (host, mut texts) = (random.below(3), Vec::new());
        for _ in 0..=random.below(3) {
            let ranks = [(); 4].map(|()| random.below(5) as i64);
            let [value, time, duration, route] = [0, 1, 2, 3].map(|field| {
                let (text, is_quoted) = spell(field, ranks[field], random);
                if is_quoted {
                    format!("\"{text}\"")
                } else {
                    text
                }
            });
            let attributes = format!(r#"{{"http.route":{route},"value":"hidden"}}"#);
            let fields = format!(r#""value":{value},"time":{time},"duration":{duration}"#);
            texts.push(format!(r#"{{"attributes":{attributes},{fields}}}"#));
            points.push((host, ranks));
        }
        let scopes = format!(
            r#"[{{"metrics":[{{"data_points":[{}]}}]}}]"#,
            texts.join(",")
        );
        let resource = format!(r#"{{"host.name":"web-{host}"}}"#);
        resources.push(format!(
            r#"{{"resource":{resource},"scope_metrics":{scopes}}}"#
        ));
    }
    (
        format!(r#"{{"resource_metrics":[{}]}}"#, resources.join(",")),
        points,
    )
}

/// Adds a name that only has to exist, except after `!=`, where that is refused.
fn add_name_alone(texts: &mut Vec<String>, random: &mut Random) {
    let at = random.below(4) as usize;
    let is_negated = |it: &String| SIGNS[1].0.iter().any(|sign| it.contains(sign));
    if !texts[..at].last().is_some_and(is_negated) {
        texts.insert(at, "attributes".to_owned());
    }
}

#[test]
fn conditions_on_times_durations_arrays_and_dotted_keys_agree_with_a_model() {
    let random = &mut Random::for_fuzz("typed searches");
    let (record, mut outcomes) = (record(b"", b""), [0; 2]);
    for _ in 0..fuzz_runs(3_000) {
        let ((json, points), is_otlp, host) = (metrics(random), random.one_in(2), random.below(3));
        // Without OTLP's short paths, the same question needs the whole ones.
        let (of_host, of_point) = match is_otlp {
            true => (pick(random, HOST_PREFIXES), pick(random, POINT_PREFIXES)),
            false => (
                "resource_metrics[*].resource.",
                "resource_metrics.scope_metrics[0].metrics[].data_points.",
            ),
        };
        let mut texts = vec![format!(
            "{of_host}host.name = {}{host}",
            pick(random, &["web-", "w*"])
        )];
        let mut matching = Vec::from_iter(points.iter().filter(|it| it.0 == host));
        for field in [random.below(2) as usize, 2 + random.below(2) as usize] {
            let (signs, accepted) = pick(random, if field == 3 { &SIGNS[..2] } else { SIGNS });
            let rank = random.below(5) as i64;
            let of_point = if is_otlp && random.one_in(2) {
                ""
            } else {
                of_point
            };
            let (sign, operand) = (pick(random, signs), spell(field, rank, random).0);
            texts.push(format!("{of_point}{} {sign} {operand}", FIELDS[field]));
            matching.retain(|it| accepted.contains(&(it.1[field].cmp(&rank) as i8)));
        }
        texts.rotate_left(random.below(3) as usize);
        if is_otlp && random.one_in(2) {
            add_name_alone(&mut texts, random);
        }
        let text = texts.join(pick(random, &[" and ", " AND ", " && "]));
        let value = Decoding {
            json: Some(json.clone()),
            format: Some(if is_otlp { "otlp_metrics" } else { "avro" }),
            ..Decoding::default()
        };
        let decoded = Decoded {
            record: &record,
            key: Decoding::default(),
            value,
        };

        let filter = filter("field", &text, false).expect(&text);
        let selected = filter.select(&decoded);

        assert_eq!(selected.is_some(), !matching.is_empty(), "{text} in {json}");
        assert_eq!(filter.refusal(), None);
        outcomes[usize::from(selected.is_some())] += 1;
        if let Some(selected) = selected.filter(|_| is_otlp) {
            let item: Value = selected.item.unwrap().summary().parse().unwrap();
            assert_eq!(item["value"].as_f64(), Some(matching[0].1[0] as f64 * 4.5));
        }
    }
    assert!(outcomes.iter().all(|it| *it > 100), "{outcomes:?}");
}

#[test]
fn a_key_that_is_not_decoded_counts_only_in_a_search_for_a_key() {
    let record = record(b"\0 a hash of 16 B", b"text");
    let decoded = Decoder::new("t").decode(&record);

    for (parameter, expected) in [("key", true), ("contains", false), ("field", false)] {
        let filter = filter(parameter, "a", false).unwrap();
        assert_eq!(
            filter.why_undecoded(&decoded).is_some(),
            expected,
            "{parameter}"
        );
    }
}
