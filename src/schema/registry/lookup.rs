//! Fetches one schema with its references. A reference is always a subject of the same registry:
//! its name, which may look like a URL or a file, is never used.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use thalweg_base::Quoted;

use crate::error::DecodeError::{self, Invalid, Unavailable};
use crate::frame::SchemaId;
use crate::limits::{
    Budget, REFERENCE_DEPTH_MAX, REFERENCES_MAX, RESPONSE_BYTES_MAX, SCHEMA_BYTES_MAX,
    SCHEMA_WITH_REFERENCES_BYTES_MAX, SUBJECT_BYTES_MAX,
};
use crate::schema::{Format, Schema};

/// What is encoded in a segment of a path: all but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// What is looked up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// `None` for the latest version of the subject.
    pub id: Option<SchemaId>,
    /// An id is unique only within a context, which the registry finds by the subject.
    pub subject: Arc<str>,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "schema {id}"),
            None => write!(f, "subject {}", Quoted(&self.subject)),
        }
    }
}

/// Sends requests to one registry.
pub trait Transport: Send + Sync {
    /// Gets `path`, which begins with a slash, below the registry's URL.
    ///
    /// # Errors
    /// Why there was no response within `timeout`. Users see the text, so it contains no secret.
    fn get(&self, path: &str, timeout: Duration) -> Result<Response, String>;
}

/// An HTTP response.
pub struct Response {
    pub status: u16,
    /// A transport stops reading once this is longer than `RESPONSE_BYTES_MAX`.
    pub body: Vec<u8>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    subject: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, Hash)]
struct Reference {
    subject: String,
    version: i32,
}

pub struct Lookup<'a> {
    transport: &'a dyn Transport,
    key: &'a Key,
    /// The prefix of the schema's context, such as `:.team:`, which its references share.
    context: String,
    deadline: Instant,
    /// Whether the text of each reference is in `texts`. If not, it is being resolved.
    visited: HashMap<Reference, bool>,
    /// Each text follows those of its references.
    texts: Vec<String>,
    bytes: usize,
}

impl<'a> Lookup<'a> {
    /// `timeout` is the time for the schema and all its references.
    pub fn run(
        transport: &'a dyn Transport,
        key: &'a Key,
        timeout: Duration,
        budget: &mut Budget,
    ) -> Result<Schema, DecodeError> {
        let mut lookup = Self {
            transport,
            key,
            context: String::new(),
            deadline: Instant::now() + timeout,
            visited: HashMap::new(),
            texts: Vec::new(),
            bytes: 0,
        };
        let root = lookup.get_root()?;
        let qualified = root.subject.as_deref().and_then(|it| it.strip_prefix(":."));
        if let Some((context, _)) = qualified.and_then(|it| it.split_once(':')) {
            lookup.context = format!(":.{context}:");
        }
        let format = match root.schema_type.as_deref() {
            None | Some("AVRO") => Format::Avro,
            Some("PROTOBUF") => Format::Protobuf,
            Some("JSON") => Format::Json,
            Some(other) => return Err(lookup.unusable(&format!("its type is {}", Quoted(other)))),
        };
        // JSON is decoded without its schema.
        if format != Format::Json {
            lookup.add(root, 0)?;
        }
        Schema::parse(format, &lookup.texts, budget).map_err(|why| lookup.unusable(&why))
    }

    fn add(&mut self, registered: Registered, depth: usize) -> Result<(), DecodeError> {
        let (text, references) = (registered.schema, registered.references.unwrap_or_default());
        self.bytes += text.len() + references.iter().map(|it| it.subject.len()).sum::<usize>();
        self.check(text.len(), SCHEMA_BYTES_MAX, "bytes")?;
        self.check(
            self.bytes,
            SCHEMA_WITH_REFERENCES_BYTES_MAX,
            "bytes with its references",
        )?;
        self.check(depth, REFERENCE_DEPTH_MAX, "levels of references")?;
        self.check(
            references.len().max(self.visited.len()),
            REFERENCES_MAX,
            "references",
        )?;
        for reference in references {
            match self.visited.get(&reference) {
                Some(true) => continue,
                Some(false) => return Err(self.unusable("its references form a cycle")),
                None => self.visited.insert(reference.clone(), false),
            };
            self.add(self.get_reference(&reference)?, depth + 1)?;
            self.visited.insert(reference, true);
        }
        self.texts.push(text);
        Ok(())
    }

    fn get_root(&self) -> Result<Registered, DecodeError> {
        let (what, subject) = (self.key.to_string(), self.segment(&self.key.subject)?);
        let path = match self.key.id {
            None => format!("/subjects/{subject}/versions/latest"),
            Some(SchemaId::Guid(guid)) => format!("/schemas/guids/{guid}"),
            Some(SchemaId::Id(id)) => {
                let response = self.send(&format!("/schemas/ids/{id}?subject={subject}"), &what)?;
                // Under another naming strategy, the topic's subject does not have the schema.
                if !matches!(response.status, 400 | 403 | 404 | 422) {
                    return self.read(response, &what);
                }
                format!("/schemas/ids/{id}")
            }
        };
        self.read(self.send(&path, &what)?, &what)
    }

    fn get_reference(&self, reference: &Reference) -> Result<Registered, DecodeError> {
        let Reference { subject, version } = reference;
        let context = if subject.starts_with(":.") {
            ""
        } else {
            &self.context
        };
        let segment = self.segment(&format!("{context}{subject}"))?;
        // Old records need their schemas after a soft deletion too.
        let path = format!("/subjects/{segment}/versions/{version}?deleted=true");
        let what = format!(
            "version {version} of {}, to which {} refers",
            Quoted(subject),
            self.key
        );
        self.read(self.send(&path, &what)?, &what)
    }

    /// Returns a subject as it is written in a URL.
    fn segment(&self, subject: &str) -> Result<String, DecodeError> {
        self.check(subject.len(), SUBJECT_BYTES_MAX, "bytes in a subject")?;
        // A server would take these for another path, however they are escaped.
        if matches!(subject, "" | "." | "..") {
            return Err(self.unusable(&format!("it refers to the subject {}", Quoted(subject))));
        }
        Ok(utf8_percent_encode(subject, RESERVED).to_string())
    }

    fn send(&self, path: &str, what: &str) -> Result<Response, DecodeError> {
        let left = self.deadline.checked_duration_since(Instant::now());
        let left = left.ok_or_else(|| unavailable(what, "timeout"))?;
        let response = self.transport.get(path, left);
        response.map_err(|why| unavailable(what, &why))
    }

    /// Only the registry's own "not found" says something about the record. Any other failure may
    /// be one of the settings, with which good records cannot be decoded either.
    fn read(&self, response: Response, what: &str) -> Result<Registered, DecodeError> {
        let Response { status, body } = response;
        self.check(body.len(), RESPONSE_BYTES_MAX, "bytes as a response")?;
        let advice = match status {
            200 => match serde_json::from_slice(&body) {
                Ok(registered) => return Ok(registered),
                Err(_) => ", but no schema; check its URL",
            },
            404 if is_not_registered(&body) => {
                return Err(Invalid(format!("the schema registry has no {what}")));
            }
            300..=399 => "; use the URL to which it redirects",
            401 => "; check the token, or the user and password",
            403 => "; check the user's rights",
            404 => "; check the path of its URL",
            _ => "",
        };
        Err(unavailable(
            what,
            &format!("it answers with status {status}{advice}"),
        ))
    }

    fn check(&self, count: usize, limit: usize, unit: &str) -> Result<(), DecodeError> {
        match count <= limit {
            true => Ok(()),
            false => Err(self.unusable(&format!("it has more than {limit} {unit}"))),
        }
    }

    fn unusable(&self, why: &str) -> DecodeError {
        Invalid(format!("{} cannot be used: {why}", self.key))
    }
}

fn unavailable(what: &str, why: &str) -> DecodeError {
    Unavailable(format!("cannot get {what} from the schema registry: {why}"))
}

/// Returns whether a 404 is about a subject, version or schema, whose codes are from 40401. For an
/// unknown path, registries give the code 404 or no JSON.
fn is_not_registered(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Refusal {
        error_code: u32,
    }
    serde_json::from_slice(body).is_ok_and(|it: Refusal| it.error_code != 404)
}
