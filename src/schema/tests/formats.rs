//! Rare encodings and invalid data of each format.

use super::{check, decode, delimited};
use crate::schema::Format::{Avro, Json, Protobuf};

#[test]
fn avro_is_decoded_with_sized_blocks_and_exact_numbers() {
    let longs = r#"{"type":"array","items":["null","long"]}"#;
    let price = r#"{"type":"fixed","name":"P","size":2,"logicalType":"decimal","scale":3}"#;
    let least = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";

    check(Avro, longs, b"\x03\x06\0\x02\x05\x02\0\0", "[null,-3,null]");
    check(Avro, r#""long""#, least, "-9223372036854775808");
    check(Avro, price, b"\xff\xfb", "-0.005");
    check(Avro, r#""float""#, &0.1_f32.to_le_bytes(), "0.1");
    check(Avro, r#""bytes""#, b"abc", r#""YWJj""#);
}

#[test]
fn invalid_avro_is_refused_with_the_reason() {
    check(Avro, r#""int""#, b"\0\0", "bytes are left over");
    check(Avro, r#""string""#, b"\x04a", "it ends too early");
    check(Avro, r#""string""#, b"\x01", "a length is negative");
    check(Avro, r#""string""#, b"\x02\xff", "a string is not UTF-8");
    check(Avro, r#"["int"]"#, b"\x02", "a union has no such branch");
    check(Avro, r#"[["int"]]"#, b"", "a union contains a union");
    check(Avro, r#""a.B""#, b"", "the type 'a.B' is not defined");
    check(Avro, r#"{"type":"map"}"#, b"", "a type is missing");
}

#[test]
fn json_is_put_on_one_line_and_otherwise_unchanged() {
    let data = b"{\n \"b\": 1.10, \"a\": [\" \\\" ]\"] }";

    check(Json, "{}", data, r#"{"b":1.10,"a":[" \" ]"]}"#);
    check(Json, "{}", b"1 2", "it is not JSON");
}

#[test]
fn protobuf_fields_that_occur_again_are_replaced_merged_or_appended() {
    let schema = "message M { optional int32 a = 1; optional int32 b = 2;
        oneof o { M m = 3; bool c = 4; } } message L { repeated sint32 n = 1; }";
    let check = |data: &[u8], expected| check(Protobuf, schema, data, expected);

    check(b"\0\x10\x01\x08\x02\x10\x03", r#"{"a":2,"b":3}"#);
    check(
        b"\0\x1a\x02\x08\x01\x1a\x02\x10\x02",
        r#"{"m":{"a":1,"b":2}}"#,
    );
    check(b"\0\x1a\x02\x08\x01\x20\x01\x1a\0", r#"{"m":{}}"#);
    check(b"\x02\x02\x08\x01\x0a\x02\x02\x03", r#"{"n":[-1,1,-2]}"#);
    check(b"\0\x48\x07", r##"{"#9":[7]}"##);
    check(b"\0\x0a\0", "field 1 has the wrong wire type");
    check(b"\0\0\0", "the tag of a field is invalid");
    check(b"\x02\x04", "its message indexes name no message");
}

#[test]
fn options_services_and_comments_of_a_proto_file_are_skipped() {
    let schema = r#"/* } */ syntax = "proto2"; package a . b; import public "x;y"; // {
        option (o).p = { q: "}\"" r: [1, -2.5e+3] };
        service S { rpc Get (M) returns (stream M) { option deprecated = true; } }
        message M {
            reserved 5, 9 to 11; extensions 100 to max;
            optional .a.b.M.E message = 0x1 [default = A, (x) = { y: ']' }];
            repeated group Item = 02 { required b.M.E e = 1; }
            enum E { option allow_alias = true; A = 1; B = 1 [deprecated = true]; C = -1; };
        }
        extend M { optional int32 more = 100; }"#;

    let data = b"\0\x08\x01\x13\x08\x07\x14";
    check(
        Protobuf,
        schema,
        data,
        r#"{"message":"A","item":[{"e":7}]}"#,
    );
}

#[test]
fn only_protobuf_fields_without_presence_show_their_default() {
    for schema in [
        "syntax = 'proto3'; message M { int32 a = 1; optional int32 b = 2; M c = 3; }",
        "edition = '2024';
         export message M { int32 a = 1 [features.field_presence = IMPLICIT]; int32 b = 2; }",
        "edition = '2023'; option features.field_presence = IMPLICIT;
         message M { int32 a = 1; int32 b = 2 [features.field_presence = EXPLICIT]; }",
    ] {
        check(Protobuf, schema, b"\0", r#"{"a":0}"#);
    }
}

#[test]
fn the_types_of_google_and_confluent_need_no_reference() {
    let schema = "message M { confluent.type.Decimal a = 1; google.type.Month b = 2; }";

    let data = b"\0\x0a\x05\x0a\x01\x7b\x18\x02\x10\x0c";
    check(Protobuf, schema, data, r#"{"a":1.23,"b":"DECEMBER"}"#);
}

#[test]
fn an_invalid_proto_file_is_refused_with_the_reason() {
    let check = |schema, expected| check(Protobuf, schema, b"\0", expected);

    check(
        "message M {\n int32 a 1; }",
        "line 2: expected '=', found '1'",
    );
    check("message M {", "expected a name at the end");
    check("message M { N n = 1; }", "the type 'N' is not defined");
    check("message M { M a = 1; M b = 1; }", "'M' has field 1 twice");
    check("/*/", "a string or comment has no end");
}

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","name":"F","size":12,"logicalType":"{name}"}}"#)
}

#[test]
fn the_times_of_avro_are_shown_as_their_values() {
    let long = |mut number: i64| {
        number = (number << 1) ^ (number >> 63);
        let mut bytes = Vec::from_iter((0..10).map(|at| (number as u64 >> (7 * at)) as u8 | 0x80));
        bytes[9] &= 0x7f;
        bytes
    };
    for (base, name, count, expected) in [
        ("int", "date", 20_779, r#""2026-11-22""#),
        ("int", "date", -1, r#""1969-12-31""#),
        ("int", "time-millis", 43_200_500, r#""12:00:00.5""#),
        ("long", "time-micros", -1, "-1"),
        (
            "long",
            "timestamp-millis",
            1_795_348_800_500,
            r#""2026-11-22T12:00:00.5Z""#,
        ),
        (
            "long",
            "timestamp-nanos",
            1,
            r#""1970-01-01T00:00:00.000000001Z""#,
        ),
        (
            "long",
            "local-timestamp-micros",
            1_000_000,
            r#""1970-01-01T00:00:01""#,
        ),
        ("int", "date", 2_932_896, r#""9999-12-31""#),
        ("int", "date", 2_932_897, r#""+010000-01-01""#),
        ("int", "date", -719_162, r#""0001-01-01""#),
        ("int", "date", -719_529, r#""-000001-12-31""#),
        ("int", "date", 1 << 40, "1099511627776"),
        (
            "long",
            "timestamp-millis",
            253_402_300_799_999,
            r#""9999-12-31T23:59:59.999Z""#,
        ),
        (
            "long",
            "timestamp-millis",
            i64::MAX,
            r#""+292278994-08-17T07:12:55.807Z""#,
        ),
    ] {
        check(Avro, &logical(base, name), &long(count), expected);
    }
}

#[test]
fn the_decimals_and_durations_of_avro_are_shown_as_their_values() {
    check(
        Avro,
        &logical("bytes", "big-decimal"),
        b"\x04\x04\xd2\x04",
        "12.34",
    );
    let large = [&[1][..], &[0; 17]].concat();
    check(
        Avro,
        &logical("bytes", "decimal"),
        &large,
        "87112285931760246646623899502532662132736",
    );
    let duration = [1_u32, 2, 3_500].map(u32::to_le_bytes).concat();
    check(
        Avro,
        &logical("fixed", "duration"),
        &duration,
        r#""P1M2DT3.5S""#,
    );
}

#[test]
fn an_avro_decimal_with_an_invalid_attribute_is_shown_as_bytes() {
    let bytes = r#""BOI=""#;
    for (attributes, expected) in [
        (r#""precision":4,"scale":2"#, "12.50"),
        (r#""precision":4,"scale":4"#, "0.1250"),
        (r#""precision":4"#, "1250"),
        (r#""scale":2"#, "12.50"),
        (r#""precision":4,"scale":"2""#, bytes),
        (r#""precision":4,"scale":2.0"#, bytes),
        (r#""precision":4,"scale":null"#, bytes),
        (r#""precision":4,"scale":[2]"#, bytes),
        (r#""precision":4,"scale":-2"#, bytes),
        (r#""precision":4,"scale":5"#, bytes),
        (r#""scale":4294967298"#, bytes),
        (r#""precision":"4","scale":2"#, bytes),
        (r#""precision":4.5,"scale":2"#, bytes),
        (r#""precision":0"#, bytes),
    ] {
        for base in [r#""bytes""#, r#""fixed","name":"F","size":2"#] {
            let schema = format!(r#"{{"type":{base},"logicalType":"decimal",{attributes}}}"#);

            check(Avro, &schema, b"\x04\xe2", expected);
        }
    }
    let too_precise = r#"{"type":"fixed","name":"F","size":2,"logicalType":"decimal",
        "precision":5,"scale":2}"#;
    check(Avro, too_precise, b"\x04\xe2", bytes);
}

#[test]
fn a_logical_type_of_avro_on_another_type_than_its_own_is_ignored() {
    for (base, name) in [
        ("long", "date"),
        ("long", "time-millis"),
        ("int", "time-micros"),
        ("int", "timestamp-millis"),
        ("int", "local-timestamp-micros"),
        ("long", "decimal"),
    ] {
        check(Avro, &logical(base, name), b"\x0e", "7");
    }
    for (base, name, length) in [
        ("fixed", "big-decimal", 12),
        ("fixed", "uuid", 12),
        ("bytes", "duration", 12),
        ("bytes", "uuid", 16),
    ] {
        let data = vec![0; length];
        let plain = decode(Avro, r#""bytes""#, &data).unwrap().text;

        check(Avro, &logical(base, name), &data, &plain);
    }
    let uuid = r#"{"type":"fixed","name":"F","size":16,"logicalType":"uuid"}"#;
    let nil = r#""00000000-0000-0000-0000-000000000000""#;
    check(Avro, uuid, &[0; 16], nil);
    check(
        Avro,
        r#"{"type":"int","logicalType":["date"]}"#,
        b"\x0e",
        "7",
    );
}

#[test]
fn a_record_says_its_type() {
    let record = |name| format!(r#"{{"type":"record","name":"shop.{name}","fields":[]}}"#);
    let union = format!("[{},{}]", record("Paid"), record("Refunded"));
    let file = "package shop; message Paid {} message Refunded { optional int32 order = 1; }";
    let name = |format, schema, data| decode(format, schema, data).unwrap().type_name.unwrap();

    check(Avro, &union, b"\x02", r#"{"@type":"shop.Refunded"}"#);
    check(
        Avro,
        &format!(r#"["null",{}]"#, record("Paid")),
        b"\x02",
        "{}",
    );
    assert_eq!(name(Avro, &union, b"\0"), "shop.Paid");
    assert_eq!(name(Protobuf, file, b"\x02\x02\x08\x07"), "shop.Refunded");
}

#[test]
fn an_any_is_unpacked_if_the_schema_has_its_type() {
    let schema = "message M { google.protobuf.Any a = 1; } message Paid { int32 order = 1; }";
    let check = |url: &str, expected| {
        let any = [delimited(1, url.as_bytes()), delimited(2, b"\x08\x07")].concat();
        check(
            Protobuf,
            schema,
            &[vec![0], delimited(1, &any)].concat(),
            expected,
        );
    };

    check("t/Paid", r#"{"a":{"@type":"t/Paid","order":7}}"#);
    check("t/Other", r#"{"a":{"type_url":"t/Other","value":"CAc="}}"#);
    check(
        "/google.protobuf.Duration",
        r#"{"a":{"@type":"/google.protobuf.Duration","value":"7s"}}"#,
    );
}

#[test]
fn a_date_time_and_a_day_of_the_week_are_shown_as_text() {
    let schema = "message M { google.type.DateTime at = 1; google.type.DayOfWeek day = 2; }";
    let noon = b"\x08\xea\x0f\x10\x0b\x18\x16\x20\x0c".to_vec();

    for (zone, shown) in [
        (Vec::new(), ""),
        (delimited(8, b"\x08\x90\x1c"), "+01:00"),
        (delimited(9, &delimited(1, b"Asia/Tokyo")), "[Asia/Tokyo]"),
    ] {
        let data = [
            b"\0\x10\x07".to_vec(),
            delimited(1, &[&noon[..], &zone].concat()),
        ];
        let expected = format!(r#"{{"at":"2026-11-22T12:00:00{shown}","day":"SUNDAY"}}"#);
        check(Protobuf, schema, &data.concat(), &expected);
    }
}
