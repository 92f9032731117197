//! Fetches one schema with its references. A reference is always a subject of the same registry:
//! its name, which may look like a URL or a file, is never used.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use serde::Deserialize;
use thalweg_base::Quoted;

use crate::error::DecodeError::{self, Invalid, Unavailable};
use crate::frame::SchemaId;
use crate::limits::{
    Budget, REFERENCE_DEPTH_MAX, REFERENCES_MAX, RESPONSE_BYTES_MAX, SCHEMA_BYTES_MAX,
    SCHEMA_WITH_REFERENCES_BYTES_MAX, SUBJECT_BYTES_MAX,
};
use crate::schema::{Format, Schema};

/// The time for a schema and all its references.
const TIMEOUT: Duration = Duration::from_secs(5);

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
    id: SchemaId,
    deadline: Instant,
    /// Whether the text of each reference is in `texts`. If not, it is being resolved.
    visited: HashMap<Reference, bool>,
    /// Each text follows those of its references.
    texts: Vec<String>,
    bytes: usize,
}

impl<'a> Lookup<'a> {
    pub fn run(
        transport: &'a dyn Transport,
        id: SchemaId,
        budget: &mut Budget,
    ) -> Result<Schema, DecodeError> {
        let mut lookup = Self {
            transport,
            id,
            deadline: Instant::now() + TIMEOUT,
            visited: HashMap::new(),
            texts: Vec::new(),
            bytes: 0,
        };
        let path = match id {
            SchemaId::Id(id) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        let root = lookup.get(&path, &format!("schema {id}"))?;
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

    fn get_reference(&self, reference: &Reference) -> Result<Registered, DecodeError> {
        let Reference { subject, version } = reference;
        let (id, quoted) = (self.id, Quoted(subject));
        self.check(subject.len(), SUBJECT_BYTES_MAX, "bytes in a subject")?;
        // A server would take these for another path, however they are escaped.
        if matches!(subject.as_str(), "" | "." | "..") {
            return Err(self.unusable(&format!("it refers to the subject {quoted}")));
        }
        // Old records need their schemas after a soft deletion too.
        let path = format!(
            "/subjects/{}/versions/{version}?deleted=true",
            escape(subject)
        );
        self.get(
            &path,
            &format!("version {version} of {quoted}, to which schema {id} refers"),
        )
    }

    fn get(&self, path: &str, what: &str) -> Result<Registered, DecodeError> {
        let message = |why: &str| format!("cannot get {what} from the schema registry: {why}");
        let left = self.deadline.checked_duration_since(Instant::now());
        let left = left.ok_or_else(|| Unavailable(message("timeout")))?;
        let response = self.transport.get(path, left);
        let Response { status, body } = response.map_err(|why| Unavailable(message(&why)))?;
        let answer = |advice: &str| message(&format!("it answers with status {status}{advice}"));
        self.check(body.len(), RESPONSE_BYTES_MAX, "bytes as a response")?;
        match status {
            200 => serde_json::from_slice(&body)
                .map_err(|_| Unavailable(answer(", but no schema; check its URL"))),
            404 if String::from_utf8_lossy(&body).contains("\"error_code\"") => {
                Err(Invalid(format!("the schema registry has no {what}")))
            }
            300..=399 => Err(Unavailable(answer("; use the URL to which it redirects"))),
            401 => Err(Unavailable(answer("; check the user and password"))),
            403 => Err(Invalid(answer("; check the user's rights"))),
            404 => Err(Invalid(answer("; check the path of its URL"))),
            408 | 429 | 500.. => Err(Unavailable(answer(""))),
            _ => Err(Invalid(answer(""))),
        }
    }

    fn check(&self, count: usize, limit: usize, unit: &str) -> Result<(), DecodeError> {
        match count <= limit {
            true => Ok(()),
            false => Err(self.unusable(&format!("it has more than {limit} {unit}"))),
        }
    }

    fn unusable(&self, why: &str) -> DecodeError {
        Invalid(format!("schema {} cannot be used: {why}", self.id))
    }
}

/// Percent-encodes one segment of a path.
fn escape(segment: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    segment.bytes().map(escape).collect()
}
