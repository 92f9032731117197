//! Parses the brokers named by `--against` and `--self`.

use std::path::PathBuf;

use crate::base::address::Address;
use crate::brokers::external::{BrokerAttribute, ExternalBroker};

/// Thalweg's name in reports.
pub const THALWEG: &str = "thalweg";
/// The name in reports of Thalweg with relaxed topics.
pub const RELAXED: &str = "thalweg-relaxed";

/// A kind of broker that loadgen can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerKind {
    Thalweg,
    Kafka,
    KafkaFlushed,
    ThalwegPorts,
    ThalwegRelaxed,
    ThalwegUnvalidated,
}

/// The broker kinds that `--against` accepts by name.
const KINDS: [BrokerKind; 5] = [
    BrokerKind::Kafka,
    BrokerKind::KafkaFlushed,
    BrokerKind::ThalwegPorts,
    BrokerKind::ThalwegRelaxed,
    BrokerKind::ThalwegUnvalidated,
];

impl BrokerKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Thalweg => THALWEG,
            Self::Kafka => "kafka",
            Self::KafkaFlushed => "kafka-flushed",
            Self::ThalwegPorts => "thalweg-ports",
            Self::ThalwegRelaxed => RELAXED,
            Self::ThalwegUnvalidated => "thalweg-unvalidated",
        }
    }

    pub fn is_thalweg(self) -> bool {
        !matches!(self, Self::Kafka | Self::KafkaFlushed)
    }
}

/// A broker that loadgen starts.
#[derive(Clone, Debug)]
pub struct StartedBroker {
    pub name: String,
    pub kind: BrokerKind,
    /// Replaces `--thalweg-bin` for this broker.
    pub binary: Option<PathBuf>,
    /// Replaces `--driver` for this broker.
    pub driver: Option<String>,
}

impl StartedBroker {
    pub fn new(name: &str, kind: BrokerKind) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            binary: None,
            driver: None,
        }
    }

    /// Parses KIND, NAME=KIND or thalweg-DRIVER. Returns `None` if `text` is none of these.
    fn parse(text: &str) -> Option<Result<Self, String>> {
        if let Some(driver @ ("glommio" | "threads")) = text.strip_prefix("thalweg-") {
            return Some(Ok(Self {
                driver: Some(driver.to_owned()),
                ..Self::new(text, BrokerKind::Thalweg)
            }));
        }
        let (name, kind) = text.split_once('=').unwrap_or((text, text));
        let mut kinds = KINDS.into_iter().chain([BrokerKind::Thalweg]);
        let kind = kinds.find(|it| it.name() == kind)?;
        // The name becomes that of a directory below `--data-dir`.
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
        Some(if !name.is_empty() && name.chars().all(is_plain) {
            Ok(Self::new(name, kind))
        } else {
            Err(format!("{text}: a name has letters, digits, `-` and `_`"))
        })
    }
}

#[derive(Clone, Debug)]
pub enum BrokerSpec {
    Started(StartedBroker),
    Running(ExternalBroker),
}

impl BrokerSpec {
    pub fn name(&self) -> &str {
        match self {
            Self::Started(started) => &started.name,
            Self::Running(running) => &running.name,
        }
    }
}

/// One comma-separated item of `--against`.
#[derive(Clone, Debug)]
pub enum Entry {
    Broker(BrokerSpec),
    /// An attribute of the preceding broker, such as `pid=N`.
    Attribute(BrokerAttribute),
    /// Another address of the preceding cluster.
    Alternative(Address),
    /// `bin=PATH` of the preceding Thalweg.
    Binary(PathBuf),
    /// `driver=NAME` of the preceding Thalweg.
    Driver(String),
}

impl Entry {
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Some(attribute) = BrokerAttribute::parse(text) {
            return attribute.map(Self::Attribute);
        }
        // With an address as their value, `bin` and `driver` are names of running brokers.
        match text.split_once('=').filter(|_| !text.contains(':')) {
            Some(("bin", path)) => return Ok(Self::Binary(path.into())),
            Some(("driver", name)) => return Ok(Self::Driver(name.to_owned())),
            _ => {}
        }
        match StartedBroker::parse(text) {
            Some(started) => started.map(|it| Self::Broker(BrokerSpec::Started(it))),
            None if text.contains('=') => {
                let running = ExternalBroker::parse(text)?;
                Ok(Self::Broker(BrokerSpec::Running(running)))
            }
            None if text.contains(':') => Address::parse(text).map(Self::Alternative),
            None => {
                let names: Vec<&str> = KINDS.iter().map(|it| it.name()).collect();
                let names = names.join(", ");
                Err(format!(
                    "there is no broker {text}: {names}, or NAME=HOST:PORT"
                ))
            }
        }
    }

    /// Combines the items into brokers, in command-line order.
    pub fn gather(entries: &[Self]) -> Result<Vec<BrokerSpec>, String> {
        let mut all = Vec::new();
        for entry in entries {
            match (entry, all.last_mut()) {
                (Self::Broker(spec), _) => all.push(spec.clone()),
                (Self::Attribute(attribute), Some(BrokerSpec::Running(running))) => {
                    running.apply(attribute)
                }
                (Self::Alternative(address), Some(BrokerSpec::Running(running))) => {
                    running.alternatives.push(address.clone());
                }
                (Self::Binary(path), Some(BrokerSpec::Started(it))) if it.kind.is_thalweg() => {
                    it.binary = Some(path.clone());
                }
                (Self::Driver(name), Some(BrokerSpec::Started(it))) if it.kind.is_thalweg() => {
                    it.driver = Some(name.clone());
                }
                (Self::Binary(_) | Self::Driver(_), _) => {
                    return Err("bin= and driver= belong after NAME=thalweg".to_owned());
                }
                (Self::Alternative(Address { socket, .. }), _) => {
                    return Err(format!("{socket} needs a name: NAME=HOST:PORT"));
                }
                (Self::Attribute(attribute), _) => {
                    return Err(format!("{}= belongs after NAME=HOST:PORT", attribute.key()));
                }
            }
        }
        Ok(all)
    }
}

/// One comma-separated item of `--self`.
#[derive(Clone, Debug)]
pub enum SelfPart {
    Address(ExternalBroker),
    Attribute(BrokerAttribute),
}

impl SelfPart {
    pub fn parse(text: &str) -> Result<Self, String> {
        match BrokerAttribute::parse(text) {
            Some(attribute) => attribute.map(Self::Attribute),
            None => ExternalBroker::named(THALWEG, text).map(Self::Address),
        }
    }

    /// Combines the items into one broker. Returns `None` if there are none.
    pub fn gather(parts: &[Self]) -> Result<Option<ExternalBroker>, String> {
        let mut found: Option<ExternalBroker> = None;
        for part in parts {
            match (part, &mut found) {
                (Self::Address(running), None) => found = Some(running.clone()),
                (Self::Address(other), Some(running)) => {
                    running.alternatives.push(other.address.clone())
                }
                (Self::Attribute(attribute), Some(running)) => running.apply(attribute),
                (Self::Attribute(attribute), None) => {
                    return Err(format!(
                        "{}= belongs after --self HOST:PORT",
                        attribute.key()
                    ));
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn gathered(text: &str) -> Result<Vec<BrokerSpec>, String> {
        let entries: Result<Vec<Entry>, String> = text.split(',').map(Entry::parse).collect();
        Entry::gather(&entries?)
    }

    #[test]
    fn attributes_apply_only_to_the_preceding_broker() {
        let all =
            gathered("kafka,one=127.0.0.1:1,pid=7,data=/d,two=127.0.0.1:2,thalweg-ports").unwrap();

        let names: Vec<&str> = all.iter().map(BrokerSpec::name).collect();
        assert_eq!(names, ["kafka", "one", "two", "thalweg-ports"]);
        let local = |at: usize| match &all[at] {
            BrokerSpec::Running(running) => {
                (&running.local.pids[..], running.local.data.as_deref())
            }
            BrokerSpec::Started(_) => panic!("it runs already"),
        };
        assert_eq!(local(1), (&[7][..], Some(Path::new("/d"))));
        assert_eq!(local(2), (&[][..], None));
    }

    #[test]
    fn each_started_thalweg_may_have_its_own_binary_and_driver() {
        let all = gathered("a=thalweg,driver=threads,b=thalweg-relaxed,bin=old/thalweg").unwrap();

        let [BrokerSpec::Started(a), BrokerSpec::Started(b)] = &all[..] else {
            panic!("{all:?}");
        };
        assert_eq!((a.driver.as_deref(), &a.binary), (Some("threads"), &None));
        assert_eq!((&*b.name, b.kind), ("b", BrokerKind::ThalwegRelaxed));
        assert_eq!((&b.driver, &b.binary), (&None, &Some("old/thalweg".into())));
    }

    #[test]
    fn invalid_broker_lists_are_rejected() {
        for (text, why) in [
            (
                "kafkaesque",
                "there is no broker kafkaesque: kafka, kafka-flushed",
            ),
            ("kafka,driver=threads", "belong after NAME=thalweg"),
            ("../up=thalweg", "a name has letters"),
            ("pid=7", "pid= belongs after NAME=HOST:PORT"),
            ("kafka,pid=7", "pid= belongs after NAME=HOST:PORT"),
            ("one=127.0.0.1:1,pid=me", "pid=me: expected a process id"),
        ] {
            let error = gathered(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn a_cluster_may_be_named_by_several_addresses() {
        let parts = ["127.0.0.1:1", "127.0.0.1:2"].map(|it| SelfPart::parse(it).unwrap());

        let thalweg = SelfPart::gather(&parts).unwrap().unwrap();
        let others = gathered("one=127.0.0.1:1,127.0.0.1:2").unwrap();

        assert_eq!(
            thalweg.alternatives,
            [Address::parse("127.0.0.1:2").unwrap()]
        );
        assert!(matches!(&others[..], [BrokerSpec::Running(it)] if it.alternatives.len() == 1));
        assert!(gathered("kafka,127.0.0.1:2").is_err());
    }

    #[test]
    fn self_names_a_running_thalweg() {
        let parts = ["127.0.0.1:1", "pid=7"].map(|it| SelfPart::parse(it).unwrap());

        let running = SelfPart::gather(&parts).unwrap().unwrap();

        assert_eq!(running.to_string(), "thalweg at 127.0.0.1:1");
        assert_eq!(running.local.pids, [7]);
        assert!(SelfPart::gather(&parts[1..]).is_err());
        assert!(SelfPart::gather(&[]).unwrap().is_none());
    }
}
