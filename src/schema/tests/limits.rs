//! Small inputs that would take unbounded stack, memory or time.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{check, decode, delimited};
use crate::DECODED_BYTES_MAX;
use crate::schema::Format::{Avro, Json, Protobuf};

const TOO_DEEP: &str = "it is nested more than 64 levels deep";
const TOO_LARGE: &str = "it needs more than 24 MiB of memory";

/// Runs `test` with half of the stack that the console's threads have.
fn with_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.expect("a thread").join().expect("it passes");
}

fn nested(number: u8, depth: usize) -> Vec<u8> {
    (0..depth).fold(Vec::new(), |inner, _| delimited(number, &inner))
}

fn first_message(data: &[u8]) -> Vec<u8> {
    [&[0], data].concat()
}

#[test]
fn deep_schemas_do_not_overflow_the_stack() {
    with_small_stack(|| {
        let arrays = r#"{"type":"array","items":"#.repeat(100) + "\"int\"" + &"}".repeat(100);
        let groups = "message M {".to_owned() + &"oneof o { group G = 1 {".repeat(10_000);
        let option = "option a = ".to_owned() + &"{a".repeat(100_000);
        let descriptor = BASE64_STANDARD.encode(delimited(4, &nested(3, 10_000)));

        check(Avro, &arrays, b"", TOO_DEEP);
        assert!(decode(Avro, &"[".repeat(100_000), b"").is_err_and(|it| it.contains("recursion")));
        check(Protobuf, &"message M {".repeat(50_000), b"", TOO_DEEP);
        check(Protobuf, &groups, b"", TOO_DEEP);
        check(Protobuf, &option, b"", "expected ';' at the end");
        check(Protobuf, &descriptor, b"", TOO_DEEP);
    });
}

#[test]
fn deep_records_do_not_overflow_the_stack() {
    with_small_stack(|| {
        let endless = r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#;
        let list = "message M { M m = 1; }";
        let wrapper = "package google.protobuf; message Value { Value value = 1; }";
        let brackets = "[".repeat(100_000) + &"]".repeat(100_000);

        check(Avro, endless, b"", TOO_DEEP);
        assert!(decode(Protobuf, list, &first_message(&nested(1, 63))).is_ok());
        check(Protobuf, list, &first_message(&nested(1, 64)), TOO_DEEP);
        check(Protobuf, list, &first_message(&[0x0b; 10_000]), TOO_DEEP);
        check(Protobuf, wrapper, b"\0", TOO_DEEP);
        check(Json, "", brackets.as_bytes(), TOO_DEEP);
    });
}

#[test]
fn schemas_that_expand_in_memory_are_refused() {
    let long = "n.".repeat(200_000) + "n";
    let fields = [r#"{"name":"f","type":"R"}"#; 1_000].join(",");
    let record = format!(r#"{{"type":"record","name":"{long}.R","fields":[{fields}]}}"#);
    let scopes = format!("package {long}; message M {{ N n = 1; }}");
    let objects = format!("[{}0]", r#"{"":0},"#.repeat(100_000));
    let messages = BASE64_STANDARD.encode(b"\x22\0".repeat(150_000));

    check(Avro, &record, b"", TOO_LARGE);
    check(Avro, &objects, b"", TOO_LARGE);
    check(Protobuf, &scopes, b"", TOO_LARGE);
    check(Protobuf, &messages, b"", TOO_LARGE);
}

#[test]
fn records_that_expand_are_cut() {
    let nulls = r#"{"type":"array","items":"null"}"#;
    let name = "n".repeat(10_000);
    let defaults = format!("message M {{ repeated M {name} = 1; }}");
    let letters = format!("\"{}\"", "ü".repeat(DECODED_BYTES_MAX));

    for decoded in [
        decode(Avro, nulls, b"\xfe\xff\xff\xff\x7f"),
        decode(
            Protobuf,
            &defaults,
            &first_message(&b"\x0a\0".repeat(100_000)),
        ),
        decode(Json, "", letters.as_bytes()),
    ] {
        let decoded = decoded.expect("it is valid up to the cut");
        assert!(decoded.is_cut);
        assert!(DECODED_BYTES_MAX - decoded.text.len() < 2);
    }
}

#[test]
fn protobuf_fields_that_write_nothing_are_counted() {
    let data = first_message(&b"\x08\0".repeat(200_001));

    check(
        Protobuf,
        "message M { bool a = 1; }",
        &data,
        "it has too many fields",
    );
}
