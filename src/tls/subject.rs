//! Distinguished names, written as Java's `X500Principal.getName()` writes them (RFC 2253).
//! Principals in ACLs are compared with this text, so every character matters.

use std::fmt::Write;

use yasna::tags;

use crate::asn1;
use crate::certificate::Certificate;

const COMMON_NAME: &str = "2.5.4.3";

/// The attributes that have a keyword. All others, such as an e-mail address, are written in hex.
const KEYWORDS: &[(&str, &str)] = &[
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject of a DER certificate in Java's RFC 2253 form, or `None` if it is unreadable.
pub fn subject_name(der: &[u8]) -> Option<String> {
    format_name(&Certificate::parse(der)?.subject)
}

/// Formats an encoded name, with its last part first.
pub(crate) fn format_name(name: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    for part in asn1::sequence(name)?.iter().rev() {
        let attributes = asn1::set(part)?;
        let attributes = attributes.iter().map(|it| format_attribute(it));
        parts.push(attributes.collect::<Option<Vec<_>>>()?.join("+"));
    }
    Some(parts.join(","))
}

/// Returns the most specific common name within an encoded name.
pub(crate) fn common_name(name: &[u8]) -> Option<String> {
    let parts = asn1::sequence(name)?;
    let attributes = parts.iter().filter_map(|part| asn1::set(part)).flatten();
    let mut attributes = attributes.filter_map(|it| asn1::identified(&it));
    let (_, values) = attributes.rfind(|(oid, _)| oid == COMMON_NAME)?;
    text(values.first()?)
}

fn format_attribute(attribute: &[u8]) -> Option<String> {
    let (oid, values) = asn1::identified(attribute)?;
    let value = values.first()?;
    let keyword = KEYWORDS.iter().find(|it| it.0 == oid).map(|it| it.1);
    if let (Some(keyword), Some(text)) = (keyword, text(value)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let mut formatted = format!("{}=#", keyword.unwrap_or(&oid));
    for byte in value {
        let _ = write!(formatted, "{byte:02x}");
    }
    Some(formatted)
}

/// Decodes a string. Invalid text gives `None`, so that two subjects never get the same name.
fn text(value: &[u8]) -> Option<String> {
    let value = yasna::parse_der(value, |it| it.read_tagged_der()).ok()?;
    let bytes = value.value();
    match value.tag() {
        tags::TAG_UTF8STRING | tags::TAG_PRINTABLESTRING | tags::TAG_IA5STRING => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        tags::TAG_TELETEXSTRING => Some(bytes.iter().copied().map(char::from).collect()),
        tags::TAG_BMPSTRING => {
            let (pairs, []) = bytes.as_chunks::<2>() else {
                return None;
            };
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let start = text.len() - text.trim_start_matches(blanks).len();
    let inner = start..text.trim_end_matches(blanks).len();
    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
