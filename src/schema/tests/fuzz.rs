//! Corrupts schemas and records. Each must give valid JSON or a short error, and never a panic.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::IgnoredAny;
use thalweg_base::random::{Random, fuzz_runs};

use super::{decode, delimited};
use crate::schema::Format;

fn fuzz(format: Format, schema: &[u8], text_of: fn(&[u8]) -> String, data: &[u8]) {
    let mut random = Random::for_fuzz("schemas");
    decode(format, &text_of(schema), data).expect("the original is valid");
    for _ in 0..fuzz_runs(3_000) {
        let (mut schema, mut data) = (schema.to_vec(), data.to_vec());
        match random.below(4) {
            0 => random.corrupt(&mut schema),
            1 => schema = replace_word(&schema, &mut random),
            _ => random.corrupt(&mut data),
        }
        match decode(format, &text_of(&schema), &data) {
            Ok(decoded) => {
                let is_json = serde_json::from_str::<IgnoredAny>(&decoded.text).is_ok();
                assert!(is_json || decoded.is_cut, "{decoded:?}");
            }
            Err(why) => assert!(why.len() < 2_000, "{why}"),
        }
    }
}

/// Replaces one word by another of the schema, which often leaves it valid.
fn replace_word(schema: &[u8], random: &mut Random) -> Vec<u8> {
    let is_joined = |a: &u8, b: &u8| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric();
    let mut words: Vec<_> = schema.chunk_by(is_joined).collect();
    let [to, from] = [(); 2].map(|()| random.below(words.len() as u64) as usize);
    words[to] = words[from];
    words.concat()
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn corrupt_avro_gives_json_or_an_error() {
    let schema = br#"{"type":"record","name":"a.R","fields":[
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]}},
        {"name":"d","type":{"type":"bytes","logicalType":"decimal","scale":38}},
        {"name":"t","type":{"type":"long","logicalType":"timestamp-millis"}},
        {"name":"y","type":{"type":"int","logicalType":"date"}},
        {"name":"b","type":{"type":"bytes","logicalType":"big-decimal"}},
        {"name":"m","type":{"type":"map","values":{"type":"fixed","name":"F","size":1}}},
        {"name":"l","type":{"type":"array","items":["null","R","float","string","int"]}}]}"#;
    let data = b"\x02\x04\x80\x01\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x7f\x06\x02\x05\x02\
        \x02\x02kv\0\x08\x02\0\0\0\0\x06\x02\x05\x02\0\0\x04abcd\x06\x02s\x08\x7f\0";

    fuzz(Format::Avro, schema, lossy, data);
}

#[test]
fn corrupt_protobuf_gives_json_or_an_error() {
    let schema = b"syntax='proto3';package google.protobuf;message M{map<sint64,M> m=1;\
        repeated E e=2[packed=true];oneof o{float f=3;string s=4;}Timestamp t=5;Duration d=6;\
        Value v=7;confluent.type.Decimal c=8;group G=9{bytes b=1;}enum E{A=0;}/*c*/\
        Any a=10;google.type.DateTime w=11;}";
    let time = b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x10\xff\xff\xff\xff\x07";
    let data = [
        b"\0\x1dabcd\x22\x01s\x4b\x0a\x01b\x4c".to_vec(),
        delimited(1, b"\x08\x03\x12\x02\x10\x01"),
        delimited(2, b"\0\x01\x02"),
        delimited(5, time),
        delimited(6, time),
        delimited(7, b"\x32\x04\x0a\x02\x20\x01"),
        delimited(8, b"\x0a\x02\x80\0\x18\x26"),
        delimited(10, b"\x0a\x12/google.protobuf.M\x12\x03\x22\x01s"),
        delimited(11, b"\x08\x01\x10\x01\x18\x01\x42\x02\x08\x7f"),
    ];

    fuzz(Format::Protobuf, schema, lossy, &data.concat());
}

#[test]
fn a_corrupt_descriptor_gives_json_or_an_error() {
    let message = [
        delimited(1, b"M"),
        delimited(2, b"\x0a\x01a\x18\x01\x28\x05\x48\0"),
        delimited(2, b"\x0a\x01b\x18\x02\x20\x03\x32\x02.M"),
        delimited(4, b"\x0a\x01E\x12\x05\x0a\x01A\x10\x01"),
        delimited(7, b"\x38\x01"),
    ];
    let (file, data) = (
        delimited(4, &message.concat()),
        b"\0\x08\x01\x12\x02\x08\x02",
    );

    fuzz(
        Format::Protobuf,
        &file,
        |it| BASE64_STANDARD.encode(it),
        data,
    );
}

#[test]
fn corrupt_json_gives_json_or_an_error() {
    let data = br#"{ "a": [1, -2.5e3, null], "b \" \\": { "c": "\u00fc ]" } }"#;

    fuzz(Format::Json, b"{}", lossy, data);
}
