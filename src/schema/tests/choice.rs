//! The formats that a user chooses, and the guess of OTLP.

use serde::de::IgnoredAny;
use thalweg_base::random::{Random, fuzz_runs};

use super::delimited;
use crate::{Choice, Frame, Part, RecordLimits, SCHEMA_BYTES_MAX, guess_otlp};

const ORDER: &str = "syntax = 'proto3'; package shop; import 'item.proto';
    message Order { int32 id = 1; repeated Item items = 2; }";
const ITEM: &str = "package shop; message Item {}";

fn choice(format: &str, files: &[&str], message: &str) -> Choice {
    Choice {
        format: format.to_owned(),
        files: files.iter().map(|it| (*it).to_owned()).collect(),
        message: message.to_owned(),
    }
}

/// Returns the JSON text, or else the error.
fn shown(choice: &Choice, data: &[u8]) -> String {
    let frame = Frame::find::<&[u8]>(Part::Value, data, &[]);
    let chosen = choice.prepare(None);
    let decoded = chosen.and_then(|it| it.expect("it is chosen").decode(data, frame, None));
    decoded.map_or_else(|why| why.to_string(), |it| it.expect("it is not text").text)
}

/// Returns one gauge of the host web-07.
fn gauge() -> Vec<u8> {
    let attribute = [
        delimited(1, b"host.name"),
        delimited(2, &delimited(1, b"web-07")),
    ];
    let time = 1_795_348_800_500_000_000_u64.to_le_bytes();
    let point = [&[0x19][..], &time, &[0x21], &0.8125_f64.to_le_bytes()].concat();
    let metric = [delimited(1, b"cpu"), delimited(5, &delimited(1, &point))];
    let resource = delimited(1, &delimited(1, &attribute.concat()));
    delimited(
        1,
        &[resource, delimited(2, &delimited(2, &metric.concat()))].concat(),
    )
}

#[test]
fn the_numbers_of_kafkas_serializers_are_read_as_chosen() {
    for (format, data, expected) in [
        ("double", &21.5_f64.to_be_bytes()[..], "21.5"),
        ("float", &0.1_f32.to_be_bytes(), "0.1"),
        ("Long", &65_246_273_i64.to_be_bytes(), "65246273"),
        ("int32", b"kABC", "1799438915"),
        ("int16", b"\xff\xfe", "-2"),
        (
            "uuid",
            &[0x11; 16],
            "\"11111111-1111-1111-1111-111111111111\"",
        ),
        (
            "int16",
            b"abc",
            "the data does not match int16: bytes are left over",
        ),
    ] {
        assert_eq!(shown(&choice(format, &[], ""), data), expected);
    }
}

#[test]
fn otlp_is_decoded_when_chosen_and_marked_when_guessed() {
    let expected = concat!(
        r#"{"resource_metrics":[{"resource":{"host.name":"web-07"},"scope_metrics":[{"metrics":"#,
        r#"[{"name":"cpu","kind":"gauge","data_points":[{"time":"2026-11-22T12:00:00.5Z","#,
        r#""value":0.8125}]}]}]}]}"#
    );
    let metrics = choice("otlp-metrics", &[], "");

    let guess = guess_otlp(&gauge()).expect("it is OTLP");

    assert_eq!(
        (guess.format, &*guess.text, guess.is_guess),
        ("otlp_metrics", expected, true)
    );
    assert_eq!(shown(&metrics, &gauge()), expected);
    assert_eq!(
        shown(&metrics, &[&b"\0\0\0\0\x07\0"[..], &gauge()].concat()),
        expected
    );
    assert!(shown(&choice("otlp_logs", &[], ""), &gauge()).contains("wrong wire type"));
    assert_eq!(guess_otlp(&[gauge(), delimited(9, b"")].concat()), None);
    assert_eq!(guess_otlp(&delimited(1, &delimited(1, b""))), None);
}

#[test]
fn protobuf_without_a_schema_is_shown_by_field_numbers() {
    let expected = concat!(
        r##"{"#1":{"#1":{"#1":{"#1":"host.name","#2":{"#1":"web-07"}}},"#2":{"#2":{"#1":"cpu","##,
        r##""#5":{"#1":{"#3":1795348800500000000,"#4":0.8125}}}}},"#2":[1,"/w=="]}"##
    );
    let raw = choice("protobuf_raw", &[], "");
    let deep = (0..1_000).fold(Vec::new(), |inner, _| delimited(1, &inner));

    let data = [gauge(), b"\x10\x01\x12\x01\xff".to_vec()].concat();

    assert_eq!(shown(&raw, &data), expected);
    assert!(serde_json::from_str::<IgnoredAny>(&shown(&raw, &deep)).is_ok());
}

#[test]
fn a_schema_file_decodes_data_with_or_without_a_framing() {
    let (proto, avro) = (
        choice("", &[ORDER, ITEM], ""),
        choice("", &["\u{feff} \"long\""], ""),
    );
    let apicurio = b"\0\0\0\0\0\0\0\0\x2a";

    for framing in [
        &b""[..],
        b"\0\0\0\0\x01\0",
        &[&apicurio[..], b"\x01x"].concat(),
    ] {
        assert_eq!(
            shown(&proto, &[framing, b"\x08\x07"].concat()),
            r#"{"id":7,"items":[]}"#
        );
    }
    for framing in [&b""[..], b"\0\0\0\0\x01", apicurio] {
        assert_eq!(shown(&avro, &[framing, b"\x0e"].concat()), "7");
    }
    assert_eq!(shown(&choice("", &[ORDER, ITEM], "Item"), b""), "{}");
    assert!(Frame::foreign(apicurio).is_some_and(|it| it.contains("eight-byte id 42")));
}

#[test]
fn a_choice_that_cannot_work_is_refused_with_the_reason() {
    let large = " ".repeat(SCHEMA_BYTES_MAX + 1);
    for (choice, expected) in [
        (
            choice("avro", &[], ""),
            "'avro' is no format; choose auto, text,",
        ),
        (choice("subject:a", &[], ""), "needs the URL"),
        (
            choice("int64", &[ITEM], ""),
            "either a format or a schema file",
        ),
        (choice("", &[], "M"), "needs a .proto file"),
        (
            choice("", &[ORDER], ""),
            "'Item' is not defined; it imports 'item.proto': choose all",
        ),
        (choice("", &["m\0e\0"], ""), "UTF-16"),
        (
            choice("", &[r#"{"type":"object","properties":{}}"#], ""),
            "a JSON Schema",
        ),
        (choice("", &["/** A. */ protocol P {}"], ""), "Avro IDL"),
        (
            choice("", &["\"int\"", "\"long\""], ""),
            "one file for the records",
        ),
        (
            choice("", &["message A {} message B {}"], ""),
            "of the records: 'A', 'B'",
        ),
        (choice("", &[ITEM], "Order"), "no message 'Order'"),
        (choice("", &[""], ""), "it has no message"),
        (choice("", &["{"], ""), "its JSON cannot be read"),
        (choice("", &["\"int\""], "M"), "only a Protobuf schema"),
        (
            choice("", &["\"int\"", ITEM], ""),
            "a mix of Avro and Protobuf",
        ),
        (choice("", &[&large], ""), "1048576 bytes in a file"),
    ] {
        let refusal = shown(&choice, b"");
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn corrupt_otlp_gives_json_or_an_error_in_every_format() {
    let mut random = Random::for_fuzz("chosen formats");
    let formats = ["otlp_metrics", "otlp_logs", "otlp_traces", "protobuf_raw"];
    let chosen = formats.map(|it| choice(it, &[], "").prepare(None).unwrap().unwrap());
    for _ in 0..fuzz_runs(3_000) {
        let mut data = gauge();
        random.corrupt(&mut data);

        let decoded = chosen
            .iter()
            .filter_map(|it| it.decode(&data, None, None).ok()?);

        for it in decoded.chain(guess_otlp(&data)) {
            assert!(
                serde_json::from_str::<IgnoredAny>(&it.text).is_ok(),
                "{it:?}"
            );
        }
    }
}

#[test]
fn a_message_index_outranks_the_chosen_message() {
    let events = "message Paid { int32 paid = 1; } message Refund { int32 back = 1; }";
    let paid = choice("", &[events, ITEM], "Paid");

    assert_eq!(shown(&paid, b"\x08\x07"), r#"{"paid":7}"#);
    assert_eq!(
        shown(&paid, b"\0\0\0\0\x01\x02\x02\x08\x07"),
        r#"{"back":7}"#
    );
    assert!(shown(&paid, b"\0\0\0\0\x01\x02\x04\x08\x07").ends_with("name no message"));
}

#[test]
fn avro_files_may_have_comments_and_come_in_any_order() {
    let mut files = [
        r#"/* A. */ {"type":"record","name":"s.A","fields":[{"name":"b//","type":"B"}]}"#,
        r#"{"type":"record","name":"s.B","fields":[{"name":"c","type":"s.C"}]} // B"#,
        r#"{"type":"enum","name":"s.C","symbols":["X","Y"]}"#,
    ];
    for round in 0..6 {
        files.swap(round % 2, round % 2 + 1);
        assert_eq!(
            shown(&choice("", &files, ""), b"\x02"),
            r#"{"b//":{"c":"Y"}}"#
        );
    }
}

#[test]
fn otlp_beyond_the_brokers_limits_is_cut_there_and_whole_in_a_command() {
    let data = gauge().repeat(25_000);
    let chosen = choice("otlp_metrics", &[], "")
        .prepare(None)
        .unwrap()
        .unwrap();

    let guess = guess_otlp(&data).expect("it is OTLP");
    let whole = chosen
        .with_limits(RecordLimits::COMMAND)
        .decode(&data, None, None);

    assert!(guess.is_cut);
    assert_eq!(
        whole.unwrap().unwrap().text.matches("web-07").count(),
        25_000
    );
}

#[test]
fn a_span_without_a_status_has_the_code_unset() {
    let data = delimited(1, &delimited(2, &delimited(2, &delimited(5, b"a"))));

    let text = shown(&choice("otlp_traces", &[], ""), &data);

    assert!(text.contains(r#""status":{"code":"UNSET"}"#), "{text}");
}
