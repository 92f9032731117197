//! Requests in versions that Kafka 4.0 removed (KIP-896), described for the log.
//!
//! Such a client sees only a closed connection or UNSUPPORTED_VERSION, and usually retries for
//! ever. The broker's log is the one place that can name the cause and the remedy.

use std::fmt;

use super::cursor::Cursor;
use super::{ApiKey, guard, versions};
use thalweg_base::Quoted;

/// A part of a client's default client id, and its setting that selects the protocol version.
const SETTINGS: [(&str, &str); 5] = [
    ("telegraf", "set kafka_version = \"2.1.0\" or later"),
    (
        "burrow",
        "set kafka-version = \"2.1.0\" or later in its client-profile",
    ),
    ("sarama", "set Config.Version to V2_1_0_0 or later"),
    (
        "kafka-python",
        "remove api_version, or set it to (2, 1) or later",
    ),
    ("rdkafka", "set api.version.request=true"),
];
/// The remedy for a client id that names no known client.
const ANY_SETTING: &str = "set its Kafka version to 2.1 or later (Sarama: Config.Version, \
                           Telegraf: kafka_version, kafka-python: api_version)";

/// The header of a request that is older than the oldest supported version of its API.
#[derive(Debug)]
pub struct ObsoleteRequest {
    api: ApiKey,
    version: i16,
    oldest: i16,
    client_id: String,
}

impl ObsoleteRequest {
    /// Reads a frame without its length prefix. Returns None if the version is not too old, or if
    /// the header is malformed.
    pub fn of(frame: &[u8]) -> Option<Self> {
        let mut at = Cursor::new(frame);
        let api = versions::find(at.i16().ok()?)?;
        let (version, oldest) = (at.i16().ok()?, api.accepted.min);
        let _correlation_id = at.i32().ok()?;
        let client_id = guard::nullable_text(&mut at).ok()?.unwrap_or_default();
        (0..oldest).contains(&version).then(|| Self {
            api: api.key,
            version,
            oldest,
            client_id: String::from_utf8_lossy(client_id).into_owned(),
        })
    }
}

impl fmt::Display for ObsoleteRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client_id = self.client_id.to_ascii_lowercase();
        let known = SETTINGS.iter().find(|(name, _)| client_id.contains(name));
        write!(
            f,
            "client {} sent {:?} version {}, and the oldest supported version is {}, as in Kafka \
             4: upgrade the client, or {}",
            Quoted(&self.client_id),
            self.api,
            self.version,
            self.oldest,
            known.map_or(ANY_SETTING, |(_, setting)| setting)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(frame: &[u8]) -> Option<String> {
        ObsoleteRequest::of(frame).map(|request| request.to_string())
    }

    #[test]
    fn the_remedy_is_that_of_the_client_if_its_id_is_known() {
        let telegraf = described(b"\0\x01\0\x03\0\0\0\x07\0\x08Telegraf").expect("Fetch 3");
        let unnamed = described(b"\0\x02\0\0\0\0\0\x07\xff\xff").expect("ListOffsets 0");

        assert!(
            telegraf.starts_with("client 'Telegraf' sent Fetch version 3,"),
            "{telegraf}"
        );
        assert!(
            telegraf.ends_with("kafka_version = \"2.1.0\" or later"),
            "{telegraf}"
        );
        assert!(unnamed.contains("ListOffsets version 0"), "{unnamed}");
        assert!(unnamed.ends_with(ANY_SETTING), "{unnamed}");
    }

    #[test]
    fn a_supported_newer_or_malformed_request_is_not_obsolete() {
        for frame in [
            &b"\0\x01\0\x04\0\0\0\x07\0\0"[..],
            b"\0\x01\0\x63\0\0\0\x07\0\0",
            b"\0\x01\xff\xff\0\0\0\x07\0\0",
            b"\0\x01\0\x03\0\0\0\x07\0\x08Tele",
        ] {
            assert_eq!(described(frame), None, "{frame:?}");
        }
    }
}
