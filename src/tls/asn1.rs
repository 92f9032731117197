//! Takes ASN.1 values apart, one level at a time.
//!
//! Each function takes one whole encoded value, and returns `None` if it is of another type. BER is
//! accepted, because Bouncy Castle and Windows write PKCS12 with indefinite lengths.

use yasna::{Tag, parse_ber};

/// Returns the encoded elements of a SEQUENCE.
pub fn sequence(value: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_ber(value, |it| it.collect_sequence_of(|item| item.read_der())).ok()
}

/// Returns the encoded elements of a SET.
pub fn set(value: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_ber(value, |it| it.collect_set_of(|item| item.read_der())).ok()
}

/// Returns the encoded value within `[tag] EXPLICIT`.
pub fn explicit(value: &[u8], tag: u64) -> Option<Vec<u8>> {
    let tag = Tag::context(tag);
    parse_ber(value, |it| it.read_tagged(tag, |inner| inner.read_der())).ok()
}

/// Returns the content of an OCTET STRING.
pub fn octets(value: &[u8]) -> Option<Vec<u8>> {
    parse_ber(value, |it| it.read_bytes()).ok()
}

/// Returns the content of a `[tag] IMPLICIT` string.
pub fn implicit_octets(value: &[u8], tag: u64) -> Option<Vec<u8>> {
    let tag = Tag::context(tag);
    let content = parse_ber(value, |it| {
        it.read_tagged_implicit(tag, |inner| inner.read_bytes())
    });
    content.ok()
}

/// Returns an OBJECT IDENTIFIER in dotted form.
pub fn oid(value: &[u8]) -> Option<String> {
    let oid = parse_ber(value, |it| it.read_oid()).ok()?;
    Some(oid.to_string())
}

pub fn integer(value: &[u8]) -> Option<u32> {
    parse_ber(value, |it| it.read_u32()).ok()
}

/// Splits a SEQUENCE that starts with an OBJECT IDENTIFIER into that and the other elements.
pub fn identified(value: &[u8]) -> Option<(String, Vec<Vec<u8>>)> {
    let mut elements = sequence(value)?.into_iter();
    Some((oid(&elements.next()?)?, elements.collect()))
}
