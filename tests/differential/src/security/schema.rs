//! Kafka's message definitions, read from its client jar. They cover the newest versions, which
//! `kafka-protocol` lacks, and share no code with the broker's codec.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::jar;

pub type Versions = RangeInclusive<i16>;

/// The requests and responses by name, such as `FetchRequest`.
pub struct Schemas(BTreeMap<String, Message>);

pub struct Message {
    pub key: i16,
    /// The versions that a broker serves by default.
    pub versions: Versions,
    pub flexible: Versions,
    pub fields: Vec<Field>,
}

pub struct Field {
    pub name: String,
    pub kind: Kind,
    pub is_array: bool,
    pub versions: Versions,
    pub nullable: Versions,
    pub tag: Option<u64>,
    /// The value of a field that a request leaves out.
    pub default: Value,
}

pub enum Kind {
    Bool,
    /// An integer of this many bytes.
    Integer(usize),
    Float,
    Text,
    Bytes,
    Records,
    Uuid,
    Struct(Vec<Field>),
}

impl Schemas {
    /// Reads the definitions from the jars that the load generator fetches.
    pub fn load(loadgen: &Path) -> Result<Self, String> {
        let mut fetch = Command::new(loadgen);
        let output = fetch
            .args(["kafka", "fetch"])
            .stderr(Stdio::inherit())
            .output();
        let output = output.map_err(|error| format!("{}: {error}", loadgen.display()))?;
        let directory = String::from_utf8_lossy(&output.stdout).trim().to_string();
        let files = std::fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten();
        let mut jars =
            files.filter(|it| it.file_name().to_string_lossy().contains("kafka-clients"));
        let is_message = |name: &str| name.starts_with("common/message/") && name.ends_with("json");
        let texts = (jars.next())
            .and_then(|it| std::fs::read(it.path()).ok())
            .and_then(|bytes| jar::texts(&bytes, is_message))
            .ok_or(format!("no readable jar of kafka-clients in {directory:?}"))?;
        let messages = texts.iter().map(|text| message(text));
        messages.collect::<Result<_, _>>().map(Self)
    }

    pub fn request(&self, api: &str) -> &Message {
        &self.0[&format!("{api}Request")]
    }

    pub fn response(&self, api: &str) -> &Message {
        &self.0[&format!("{api}Response")]
    }
}

pub fn message(text: &str) -> Result<(String, Message), String> {
    let lines = text.lines().filter(|it| !it.trim_start().starts_with("//"));
    let json: Value = serde_json::from_str(&lines.collect::<String>())
        .map_err(|error| format!("a message definition: {error}"))?;
    let valid = versions(&json["validVersions"]);
    let unstable = i16::from(json["latestVersionUnstable"] == true);
    let message = Message {
        key: json["apiKey"].as_i64().unwrap_or(-1) as i16,
        versions: *valid.start()..=valid.end() - unstable,
        flexible: versions(&json["flexibleVersions"]),
        fields: fields(&json, &json["commonStructs"]),
    };
    Ok((json["name"].as_str().unwrap_or("").to_string(), message))
}

/// Parses `3`, `3-5` or `3+`. Anything else is an empty range.
fn versions(json: &Value) -> Versions {
    let text = json.as_str().unwrap_or("none").replace('+', "-32767");
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    first.parse().unwrap_or(1)..=last.parse().unwrap_or(0)
}

fn fields(owner: &Value, common: &Value) -> Vec<Field> {
    let all = owner["fields"].as_array().into_iter().flatten();
    all.map(|json| field(json, common)).collect()
}

fn field(json: &Value, common: &Value) -> Field {
    let type_name = json["type"].as_str().unwrap_or("");
    let is_array = type_name.starts_with("[]");
    let kind = match type_name.trim_start_matches("[]") {
        "bool" => Kind::Bool,
        "int8" => Kind::Integer(1),
        "int16" | "uint16" => Kind::Integer(2),
        "int32" | "uint32" => Kind::Integer(4),
        "int64" => Kind::Integer(8),
        "float64" => Kind::Float,
        "string" => Kind::Text,
        "bytes" => Kind::Bytes,
        "records" => Kind::Records,
        "uuid" => Kind::Uuid,
        name => {
            let mut shared = common.as_array().into_iter().flatten();
            let owner = shared.find(|it| it["name"] == name).unwrap_or(json);
            Kind::Struct(fields(owner, common))
        }
    };
    let given = json.get("default").unwrap_or(&json!("")).to_string();
    let default = match (given.trim_matches('"'), &kind) {
        ("null", _) => Value::Null,
        _ if is_array => json!([]),
        (text, Kind::Bool) => json!(text == "true"),
        ("0x7fffffff", _) => json!(i32::MAX),
        (text, Kind::Integer(_) | Kind::Float) => json!(text.parse::<i64>().unwrap_or(0)),
        (_, Kind::Struct(_)) => json!({}),
        (text, _) => json!(text),
    };
    Field {
        name: json["name"].as_str().unwrap_or("").to_string(),
        kind,
        is_array,
        versions: versions(&json["versions"]),
        nullable: versions(&json["nullableVersions"]),
        tag: json["tag"].as_u64(),
        default,
    }
}
