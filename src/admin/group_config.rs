//! Per-group configs: validation, effective values and DescribeConfigs entries.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use thalweg_base::Quoted;
use thalweg_base::limits::CONFIG_VALUE_BYTES_MAX;
use thalweg_log::Overrides;
use thalweg_log::config_table::{Bounds, Expected};

use super::broker_key::BrokerKey;
use super::description::{Described, Source, Synonym, synonyms};
use super::error::AdminError;
use super::group_table::{GROUP_CONFIGS, GroupKey, Range, Values};
use super::in_force::InForce;

/// A group's config overrides, layered over the broker config.
#[derive(Clone, Copy, Debug)]
pub struct GroupValues<'a> {
    pub set: &'a Overrides,
    pub broker: InForce<'a>,
}

impl<'a> GroupValues<'a> {
    /// Returns the group's override of `name` as text.
    pub fn text(&self, name: &str) -> Option<&'a str> {
        self.set.get(name).map(|value| value.trim())
    }

    /// Returns a numeric override clamped to the broker's current range, which may have changed
    /// since the override was set.
    pub fn number(&self, name: &str) -> Option<i64> {
        let value: i64 = self.text(name)?.parse().ok()?;
        match GroupKey::find(name)?.values {
            Values::Number { range, .. } => {
                let (first, last) = range.ends(self.broker);
                Some(value.min(last).max(first))
            }
            _ => None,
        }
    }

    pub fn is_on(&self, name: &str) -> Option<bool> {
        self.text(name)
            .map(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Validates the group's overrides.
    ///
    /// # Errors
    /// `Config`, with Kafka's error message.
    pub fn check(&self) -> Result<(), AdminError> {
        for name in self.set.keys() {
            if GroupKey::find(name).is_none() {
                let message = format!("Unknown group config name: {}", Quoted(name));
                return Err(AdminError::Config(message));
            }
        }
        let keys = GROUP_CONFIGS.iter();
        for (key, value) in keys.filter_map(|key| Some((key, self.set.get(key.name)?))) {
            key.check(value, self.broker).map_err(AdminError::Config)?;
        }
        for kind in ["consumer", "share", "streams"] {
            self.check_session_timeout(kind)?;
        }
        Ok(())
    }

    /// Checks that the session timeout exceeds the heartbeat interval. Otherwise members would
    /// expire between heartbeats.
    fn check_session_timeout(&self, kind: &str) -> Result<(), AdminError> {
        let (session, interval) = (
            format!("{kind}.session.timeout.ms"),
            format!("{kind}.heartbeat.interval.ms"),
        );
        let [group_session, group_interval] = [&session, &interval].map(|name| self.number(name));
        let effective = |value: Option<i64>, name: &str| {
            value.or_else(|| self.broker.number(&format!("group.{name}")))
        };
        let is_set = group_session.or(group_interval).is_some();
        if is_set && effective(group_session, &session) <= effective(group_interval, &interval) {
            let message = format!("{session} must be greater than {interval}");
            return Err(AdminError::Config(message));
        }
        Ok(())
    }

    /// Describes the keys in `wanted`, or all keys if it is `None`, in name order.
    pub fn describe(self, wanted: Option<&'a [&'a str]>) -> impl Iterator<Item = Described> + 'a {
        let keys = GROUP_CONFIGS.iter();
        let keys = keys.filter(move |key| wanted.is_none_or(|names| names.contains(&key.name)));
        keys.map(move |key| self.described(key))
    }

    fn described(self, key: &'static GroupKey) -> Described {
        let group_override = self
            .set
            .get(key.name)
            .map(|value| Synonym::new(key.name, value, Source::Group));
        let of_broker = BrokerKey::find(key.broker_name);
        let mut all: Vec<Synonym> = group_override.into_iter().collect();
        match of_broker {
            Some(broker) => all.extend(synonyms(broker, self.broker)),
            None => all.push(Synonym::new(key.broker_name, key.default, Source::Default)),
        }
        Described::new(key.name, key.kind(), key.doc, all)
    }
}

impl GroupKey {
    /// Validates a value for this key, returning the error message on failure.
    fn check(&self, value: &str, broker: InForce<'_>) -> Result<(), String> {
        let name = self.name;
        if value.len() > CONFIG_VALUE_BYTES_MAX {
            let max = CONFIG_VALUE_BYTES_MAX;
            return Err(format!("the value of {name} has more than {max} bytes"));
        }
        let value = value.trim();
        let invalid = |why: &str| {
            let value = Quoted(value);
            Err(format!(
                "Invalid value {value} for configuration {name}: {why}"
            ))
        };
        let (kind, bounds) = (self.kind(), Bounds::Any);
        let parsed = Expected { kind, bounds }.check(value);
        match self.values {
            Values::Number { least, range } => match parsed {
                None => invalid("Not a number of type INT"),
                Some(number) if number < least => {
                    invalid(&format!("Value must be at least {least}"))
                }
                Some(number) => range.check(name, number, broker),
            },
            Values::Boolean => match parsed {
                None => invalid("Expected value to be either true or false"),
                Some(_) => Ok(()),
            },
            Values::OneOf(allowed) if !allowed.contains(&value) => {
                invalid(&format!("String must be one of: {}", allowed.join(", ")))
            }
            Values::Begin if ShareOffsetReset::read(value).is_none() => invalid(&format!(
                "Invalid value {} for configuration {name}. The value must be either 'earliest', \
                 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
                Quoted(value)
            )),
            Values::Topic if value.starts_with("__") => {
                Err(format!("{name}: DLQ topic name must not start with '__'"))
            }
            Values::OneOf(_) | Values::Begin | Values::Topic | Values::List => Ok(()),
        }
    }
}

impl Range {
    /// Returns the inclusive minimum and maximum.
    fn ends(self, broker: InForce<'_>) -> (i64, i64) {
        match self {
            Self::Any => (i64::MIN, i64::MAX),
            Self::Fixed(first, last) => (first, last),
            Self::AtMost(last) => (i64::MIN, last),
            Self::Broker(first, last) => (
                broker.number(first).unwrap_or(i64::MIN),
                broker.number(last).unwrap_or(i64::MAX),
            ),
        }
    }

    fn check(self, name: &str, number: i64, broker: InForce<'_>) -> Result<(), String> {
        let (first, last) = self.ends(broker);
        match self {
            _ if (first..=last).contains(&number) => Ok(()),
            Self::AtMost(last) => Err(format!("{name} must be less than or equal to {last}")),
            _ => Err(format!(
                "{name} must be in the range {first} to {last} inclusive."
            )),
        }
    }
}

/// A share group's start offset in a partition it has not read (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShareOffsetReset {
    Earliest,
    #[default]
    Latest,
    /// The first record that is at most this many milliseconds old.
    Ago(i64),
}

impl ShareOffsetReset {
    /// Parses a value of `share.auto.offset.reset`. Returns `None` if it is invalid.
    pub fn read(value: &str) -> Option<Self> {
        match value {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => value
                .strip_prefix("by_duration:")
                .and_then(parse_age)
                .and_then(|age| age.as_millis().try_into().ok())
                .map(Self::Ago),
        }
    }
}

/// Parses an ISO 8601 duration such as `P1DT2H3M4.5S`. Returns `None` if it is invalid or negative.
///
/// Kafka's `Duration.parse` allows a sign on each part, and stored configs may have one. ISO 8601
/// does not, so jiff gets the parts one by one.
fn parse_age(text: &str) -> Option<SignedDuration> {
    let text = text.to_ascii_uppercase().replace(".S", "S");
    let text = text
        .strip_prefix('P')
        .filter(|it| it.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, times) = text.split_once('T').unwrap_or((text, ""));
    let days = days.split_inclusive('D').map(|it| ("P", it));
    let times = times.split_inclusive(['H', 'M', 'S']).map(|it| ("PT", it));
    let (mut units, mut age) = ("DHMS".chars(), SignedDuration::ZERO);
    for (designator, part) in days.chain(times) {
        let (sign, part) = part.split_at(part.starts_with(['+', '-']).into());
        let (unit, number) = units.find_map(|it| Some((it, part.strip_suffix(it)?)))?;
        let is_allowed = |it: char| it.is_ascii_digit() || (it == '.' && unit == 'S');
        let span = format!("{sign}{designator}{part}").parse::<Span>().ok();
        let span = span.filter(|_| number.chars().all(is_allowed))?;
        age += span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    }
    (!age.is_negative()).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerConfig;

    fn refusal(set: &[(&str, &str)]) -> Option<String> {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        let set: Overrides = set.iter().map(owned).collect();
        let fixed = BrokerConfig::default();
        let broker = InForce::fixed(&fixed);
        match (GroupValues { set: &set, broker }).check() {
            Ok(()) => None,
            Err(AdminError::Config(message)) => Some(message),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_table_is_sorted_and_every_default_is_allowed() {
        assert!(GROUP_CONFIGS.is_sorted_by_key(|key| key.name));
        for key in GROUP_CONFIGS {
            assert_eq!(refusal(&[(key.name, key.default)]), None, "{}", key.name);
            let of_broker = BrokerKey::find(key.broker_name).map(|key| key.default);
            assert!(of_broker.is_none_or(|default| default == Some(key.default)));
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_kafkas_messages() {
        for (name, value, message) in [
            (
                "consumer.session.timeout.ms",
                "5000",
                "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
            ),
            (
                "share.session.timeout.ms",
                "x",
                "Invalid value 'x' for configuration share.session.timeout.ms: \
                 Not a number of type INT",
            ),
            (
                "share.delivery.count.limit",
                "1",
                "Invalid value '1' for configuration share.delivery.count.limit: \
                 Value must be at least 2",
            ),
            (
                "streams.num.standby.replicas",
                "3",
                "streams.num.standby.replicas must be less than or equal to 2",
            ),
            (
                "share.isolation.level",
                "READ_COMMITTED",
                "Invalid value 'READ_COMMITTED' for configuration share.isolation.level: \
                 String must be one of: read_committed, read_uncommitted",
            ),
            (
                "errors.deadletterqueue.topic.name",
                "__x",
                "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
            ),
            ("nonsense", "1", "Unknown group config name: 'nonsense'"),
        ] {
            assert_eq!(refusal(&[(name, value)]).as_deref(), Some(message));
        }
    }

    #[test]
    fn a_session_must_be_longer_than_a_heartbeat_interval() {
        for kind in ["consumer", "share", "streams"] {
            let mut fixed = BrokerConfig::default();
            for (name, value) in [
                ("min.session.timeout.ms", "10000"),
                ("heartbeat.interval.ms", "12000"),
            ] {
                let key = BrokerKey::find(&format!("group.{kind}.{name}")).expect("a key");
                fixed.set(key, value).expect("a value");
            }
            let broker = InForce::fixed(&fixed);
            let check = |value: &str| {
                let set = (format!("{kind}.session.timeout.ms"), value.to_owned());
                let set = Overrides::from([set]);
                (GroupValues { set: &set, broker }).check().is_ok()
            };

            assert!(check("12001"), "{kind}");
            assert!(!check("12000"), "{kind}");
        }
    }

    #[test]
    fn an_override_is_clamped_to_the_current_broker_range() {
        let fixed = BrokerConfig::default();
        let broker = InForce::fixed(&fixed);
        let set = ("share.session.timeout.ms".to_owned(), "70000".to_owned());
        let set = Overrides::from([set]);

        let values = GroupValues { set: &set, broker };

        assert_eq!(values.number("share.session.timeout.ms"), Some(60_000));
        assert_eq!(values.number("share.delivery.count.limit"), None);
    }

    #[test]
    fn durations_are_read_as_java_reads_them() {
        for (text, ms) in [
            ("PT1H", Some(3_600_000)),
            ("P1DT2H3M4.5S", Some(93_784_500)),
            ("pt0.001s", Some(1)),
            ("P2D", Some(172_800_000)),
            ("PT1H-1M", Some(3_540_000)),
            ("P+1DT-1.S", Some(86_399_000)),
            ("PT1M-0.5S", Some(59_500)),
            ("PT0.0019S", Some(1)),
            ("PT9999999999S", Some(9_999_999_999_000)),
            ("P1W", None),
            ("P1M", None),
            ("PT1D", None),
            ("PT1H1H", None),
            ("-PT1H", None),
            ("PT-1H", None),
            ("P", None),
            ("PT", None),
            ("P1DT", None),
            ("PT1M1H", None),
            ("PT1", None),
            ("PT1.5H", None),
            ("PT.5S", None),
            ("1H", None),
            ("PT99999999999999999H", None),
        ] {
            let read = ShareOffsetReset::read(&format!("by_duration:{text}"));
            assert_eq!(read, ms.map(ShareOffsetReset::Ago), "{text}");
        }
        assert_eq!(ShareOffsetReset::read("by_duration:"), None);
        assert_eq!(ShareOffsetReset::read("Latest"), None);
    }
}
