//! The limits on schemas and records.

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
pub const SCHEMA_WITH_REFERENCES_BYTES_MAX: usize = 8 << 20;
/// The size of a registry's response, in which the schema is escaped.
pub const RESPONSE_BYTES_MAX: usize = 3 * SCHEMA_BYTES_MAX;
pub const REFERENCES_MAX: usize = 1_000;
pub const REFERENCE_DEPTH_MAX: usize = 32;
pub const SUBJECT_BYTES_MAX: usize = 1_024;

/// The nesting of types in a schema, and of values in a record.
pub const DEPTH_MAX: usize = 64;
/// The length at which the JSON text of a key or value is cut.
pub const DECODED_BYTES_MAX: usize = 2 << 20;
/// The fields of a Protobuf record, which are sorted in memory. A packed field counts once.
pub const RECORD_FIELDS_MAX: usize = 200_000;

/// The words with which the reason begins if a good record is too large to decode.
pub const EXCEEDS_LIMIT: &str = "it exceeds a limit";

/// The limits on one key or value. The default is for the broker, whose memory others need.
#[derive(Clone, Copy, Debug)]
pub struct RecordLimits {
    pub(crate) json_bytes: usize,
    pub(crate) fields: usize,
    pub(crate) remedy: &'static str,
}

impl Default for RecordLimits {
    fn default() -> Self {
        Self {
            json_bytes: DECODED_BYTES_MAX,
            fields: RECORD_FIELDS_MAX,
            remedy: "read it with thalweg consume, or produce smaller records",
        }
    }
}

impl RecordLimits {
    /// For a command, which has its own process. They hold about 30 MB of OTLP.
    pub const COMMAND: Self = Self {
        json_bytes: 128 << 20,
        fields: 10_000_000,
        remedy: "produce smaller records",
    };

    /// Says why a record is not decoded to its end, and what the user can do.
    pub fn exceeded(self) -> String {
        let (fields, mib, remedy) = (self.fields, self.json_bytes >> 20, self.remedy);
        format!("{EXCEEDS_LIMIT} of {fields} fields or {mib} MiB of JSON; {remedy}")
    }
}

/// The length at which the name of a record's type is cut.
pub const TYPE_NAME_BYTES_MAX: usize = 256;

pub const CACHE_BYTES_MAX: usize = 32 << 20;
const PARSE_BYTES_MAX: usize = 24 << 20;
const _: () = assert!(PARSE_BYTES_MAX < CACHE_BYTES_MAX);

/// Counts what parsing a schema and its references allocates, and so also bounds the time. The
/// length of the text does neither: one long namespace is copied into any number of names.
#[derive(Default)]
pub struct Budget {
    pub spent_bytes: usize,
}

impl Budget {
    pub fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.spent_bytes += bytes;
        if self.spent_bytes > PARSE_BYTES_MAX {
            return Err(format!(
                "it needs more than {} MiB of memory",
                PARSE_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }

    /// Charges for one definition, such as a field, and returns a copy of its name.
    pub fn define(&mut self, name: &str) -> Result<String, String> {
        self.charge(256 + name.len())?;
        Ok(name.to_owned())
    }

    /// Returns `SCOPE.NAME`, or `NAME` in the empty scope.
    pub fn qualify(&mut self, scope: &str, name: &str) -> Result<String, String> {
        self.charge(64 + scope.len() + name.len())?;
        Ok(match scope {
            "" => name.to_owned(),
            _ => [scope, name].join("."),
        })
    }
}
