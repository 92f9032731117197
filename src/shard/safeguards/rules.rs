//! The keys that protect or keep data, and when a start without one is refused.

use thalweg_admin::disk_table::{DISK_MIN_MS, DISK_PERCENT};
use thalweg_admin::listeners::MAP;
use thalweg_admin::security_keys::scoped_name;
use thalweg_admin::{BrokerConfig, BrokerKey, InForce, SecurityProtocol};
use thalweg_base::NodeId;
use thalweg_cluster::cleanup_defaults::keeping_more;
use thalweg_cluster::{Metadata, Safeguards};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_log::{ConfigKey, Overrides};
use thalweg_txn::TRANSACTIONS_TOPIC;

use crate::config::security::{ListenerSecurity, SecurityConfig};

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
const OFFSETS_RETENTION_DEFAULT: &str = "10080";
const LOGINS: &str = "sasl.enabled.mechanisms";
const TLS: &str = "ssl.certificate.location";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// A key whose absence would open or delete something.
struct Safeguard {
    key: &'static str,
    kind: Kind,
    /// The value with which the operator gives the safeguard up.
    waiver: &'static str,
    /// What would happen without the key.
    consequence: &'static str,
}

/// What a safeguard's remembered value is, and which brokers must have it.
#[derive(Clone, Copy)]
enum Kind {
    Authorizer,
    PeerSecret,
    /// A listener has logins, or TLS. The value lists all, as in `INSIDE=off,OUTSIDE=on`.
    Logins,
    Tls,
    /// A key of listeners with TLS. The value lists the listeners that set it.
    OfTlsListeners,
    /// Any other value than the waiver, which a new broker needs too.
    OfCluster,
    /// The same for a key that concerns only the broker which sets it.
    OfBroker,
    /// A time, which is a safeguard if it is longer than the waiver. It matters once this topic
    /// exists, or else any.
    Retention(Option<&'static str>),
}

/// All safeguards but the defaults of topics, which `cleanup_defaults` defines.
///
/// Other keys are absent from this table because their absence closes or keeps more
/// (`super.users`, `log.retention.disk.percent`), or is refused anyway (`metrics.login` on a
/// reachable address, `sasl.oauthbearer.expected.audience`, the URL of a bucket that is in use).
const SAFEGUARDS: &[Safeguard] = &[
    Safeguard {
        key: "authorizer.class.name",
        kind: Kind::Authorizer,
        waiver: "",
        consequence: "no ACL would apply",
    },
    Safeguard {
        key: LOGINS,
        kind: Kind::Logins,
        waiver: "",
        consequence: "clients would need no login",
    },
    Safeguard {
        key: TLS,
        kind: Kind::Tls,
        waiver: "",
        consequence: "clients would connect without TLS",
    },
    Safeguard {
        key: CLIENT_AUTH,
        kind: Kind::OfTlsListeners,
        waiver: "none",
        consequence: "a listener would admit clients without a certificate",
    },
    Safeguard {
        key: "ssl.principal.mapping.rules",
        kind: Kind::OfTlsListeners,
        waiver: "DEFAULT",
        consequence: "the ACLs that deny a certificate's user would no longer match",
    },
    Safeguard {
        key: "peer.secret.file",
        kind: Kind::PeerSecret,
        waiver: "",
        consequence: "any process that reaches the peer port could act as a node",
    },
    Safeguard {
        key: "delete.topic.enable",
        kind: Kind::OfCluster,
        waiver: "true",
        consequence: "topics could be deleted",
    },
    Safeguard {
        key: "console.read.only",
        kind: Kind::OfBroker,
        waiver: "false",
        consequence: "the console could change and delete topics",
    },
    Safeguard {
        key: "log.message.timestamp.type",
        kind: Kind::OfBroker,
        waiver: "CreateTime",
        consequence: "records would expire by their producers' timestamps",
    },
    Safeguard {
        key: OFFSETS_RETENTION,
        kind: Kind::Retention(Some(OFFSETS_TOPIC)),
        waiver: OFFSETS_RETENTION_DEFAULT,
        consequence: "the offsets of empty groups would expire sooner",
    },
    Safeguard {
        key: "transactional.id.expiration.ms",
        kind: Kind::Retention(Some(TRANSACTIONS_TOPIC)),
        waiver: "604800000",
        consequence: "idle transactional ids would expire sooner",
    },
    Safeguard {
        key: "producer.id.expiration.ms",
        kind: Kind::Retention(None),
        waiver: "86400000",
        consequence: "the retries of idle producers would be forgotten sooner",
    },
    Safeguard {
        key: DISK_MIN_MS,
        kind: Kind::Retention(None),
        waiver: "600000",
        consequence: "log.retention.disk.percent would delete younger records",
    },
];

/// The static configuration of a broker that starts.
pub struct Start<'a> {
    pub node: NodeId,
    pub broker: &'a BrokerConfig,
    pub security: &'a SecurityConfig,
    /// The names of its listeners for clients.
    pub listeners: Vec<&'a str>,
    pub has_peer_port: bool,
}

/// A safeguard that a start lacks, in the words of its refusal.
struct Missing {
    key: &'static str,
    waiver: &'static str,
    consequence: String,
    /// The remembered value, if setting the key to it restores the safeguard.
    former: Option<String>,
}

impl Start<'_> {
    /// Returns the safeguards of this configuration, for `Safeguards::values`.
    pub fn values(&self) -> Overrides {
        let mut values = keeping_more(self.topic_defaults());
        let present = SAFEGUARDS
            .iter()
            .filter_map(|it| Some((it, self.value(it)?)));
        values.extend(present.map(|(it, value)| (it.key.to_owned(), value)));
        values
    }

    /// Returns the safeguards that the data directory keeps for `BrokerConfig::last_safeguards`.
    /// The start may still be refused, so a former one goes only if its key is set now.
    pub fn values_with_former(&self) -> Overrides {
        let (mut all, of_topics) = (self.broker.last_safeguards.clone(), self.topic_defaults());
        all.retain(|key, _| match key.as_str() {
            LOGINS | TLS => self.broker.security.get(key) != Some(""),
            key => !self.broker.has(key) && !of_topics.contains_key(key),
        });
        all.extend(self.values());
        all
    }

    /// Returns whether this broker has never served clients in this cluster.
    pub fn is_new(&self, metadata: &Metadata) -> bool {
        let noted = metadata.safeguards().get(&self.node);
        noted.map_or(metadata.member(self.node).is_none(), |it| it.is_new)
    }

    /// Returns the safeguards of this broker's last start.
    pub fn former(&self, metadata: &Metadata) -> Overrides {
        if let Some(Safeguards { values, .. }) = metadata.safeguards().get(&self.node) {
            return values.clone();
        }
        let mut former = self.shown_by_listeners(metadata, self.node);
        former.extend(self.broker.last_safeguards.clone());
        former
    }

    /// Checks that this start omits no safeguard that the broker has had, or, if `is_new`, that
    /// another broker has.
    ///
    /// A broker that has served before is compared only with itself. That lets a running cluster
    /// be secured node by node: one that crashes before its turn restarts with its old file.
    ///
    /// # Errors
    /// The message for the operator.
    pub fn check(&self, metadata: &Metadata, is_new: bool) -> Result<(), String> {
        let former = self.former(metadata);
        let mut missing = self.missing_defaults(&former, metadata);
        let others = metadata.nodes().map(|(node, _)| node);
        let others = others.filter(|node| is_new && *node != self.node);
        let others = Vec::from_iter(others.map(|node| match metadata.safeguards().get(&node) {
            Some(noted) => noted.values.clone(),
            None => self.shown_by_listeners(metadata, node),
        }));
        for it in SAFEGUARDS {
            let of_this = former.get(it.key);
            let mut of_others = others.iter().filter_map(|other| other.get(it.key));
            let lost = (of_this.filter(|value| self.omits(it, value, metadata))).or_else(|| {
                of_others
                    .find(|value| self.must_match(it, value) && self.omits(it, value, metadata))
            });
            missing.extend(lost.map(|value| it.missing(value)));
        }
        // A listener without its client certificates also lacks a login. The waiver of logins would
        // take those of the other listeners too, so it is not offered for that.
        let has_logins = self.listeners.iter().any(|name| self.has_login(name));
        if has_logins && missing.iter().any(|it| it.key == CLIENT_AUTH) {
            missing.retain(|it| it.key != LOGINS);
        }
        match missing.is_empty() {
            true => Ok(()),
            false => Err(refusal(&missing, is_new.then_some(self.node))),
        }
    }

    fn topic_defaults(&self) -> Overrides {
        InForce::fixed(self.broker).topic_defaults()
    }

    /// Returns the value that is remembered if this configuration has the safeguard.
    fn value(&self, it: &Safeguard) -> Option<String> {
        let given = self.broker.given(it.key);
        match it.kind {
            Kind::Authorizer => self.security.authorizer.as_ref().map(|_| String::new()),
            Kind::PeerSecret => {
                let is_used = self.has_peer_port && self.broker.peer_secret_file().is_some();
                is_used.then(String::new)
            }
            Kind::Logins => listener_states(&self.listeners, |name| self.has_login(name)),
            Kind::Tls => listener_states(&self.listeners, |name| self.has_tls(name)),
            Kind::OfTlsListeners => {
                let is_set = |name: &&str| {
                    let value = self.of_tls_listener(name, it.key);
                    value.is_some_and(|value| !["", it.waiver].contains(&value))
                };
                let names = Vec::from_iter(self.listeners.iter().copied().filter(is_set));
                (!names.is_empty()).then(|| names.join(","))
            }
            Kind::OfCluster | Kind::OfBroker => {
                (given.filter(|value| !value.eq_ignore_ascii_case(it.waiver))).map(str::to_owned)
            }
            Kind::Retention(_) => {
                let time = self.broker.number(it.key)?.to_string();
                (time != it.waiver).then_some(time)
            }
        }
    }

    /// Returns whether this configuration neither has the safeguard nor gives it up, although
    /// something depends on its `former` value.
    fn omits(&self, it: &Safeguard, former: &str, metadata: &Metadata) -> bool {
        let in_force = InForce::of(self.broker, self.node, Some(metadata));
        let is_absent = in_force.set(it.key).next().is_none();
        // A file may have `sasl.enabled.mechanisms` and still lack `listeners`, so only the empty
        // value shows that the operator wants no logins.
        let is_waived = self.broker.security.get(it.key) == Some("");
        // Without its protocol map, a listener gets the protocol that it is named after.
        let is_unmapped = |name: &&str| {
            let is_open = (self.value(it)).is_some_and(|now| has_state(&now, name, "off"));
            is_open && has_state(former, name, "on") && !self.broker.has(MAP)
        };
        let is_dropped =
            !is_waived && (self.value(it).is_none() || self.listeners.iter().any(is_unmapped));
        let mut listeners = self.listeners.iter();
        match it.kind {
            Kind::Authorizer => is_absent && self.value(it).is_none(),
            Kind::PeerSecret => is_absent && self.has_peer_port,
            Kind::Logins => {
                is_dropped
                    && listeners.all(|name| self.of_tls_listener(name, CLIENT_AUTH).is_none())
            }
            Kind::Tls => is_dropped,
            Kind::OfTlsListeners => (former.split(','))
                .any(|name| self.has_tls(name) && self.of_tls_listener(name, it.key).is_none()),
            Kind::OfCluster | Kind::OfBroker => is_absent,
            Kind::Retention(_) if former.parse::<i64>().ok() <= it.waiver.parse().ok() => false,
            Kind::Retention(Some(topic)) => is_absent && metadata.topic(topic).is_some(),
            Kind::Retention(None) => {
                let is_off = it.key == DISK_MIN_MS && in_force.number(DISK_PERCENT) <= Some(0);
                is_absent && !is_off && metadata.topics().next().is_some()
            }
        }
    }

    /// Returns whether a new broker needs a safeguard that another has with this value.
    fn must_match(&self, it: &Safeguard, value: &str) -> bool {
        match it.kind {
            // Listeners may differ: one with only PLAINTEXT opens nothing beside a broker that has
            // PLAINTEXT and SASL_SSL.
            Kind::Logins | Kind::Tls => {
                let is_open_there = |name: &&str| has_state(value, name, "off");
                !self.listeners.iter().all(is_open_there)
            }
            // Without the secret, a node gets no link to those that require it.
            Kind::PeerSecret | Kind::OfBroker => false,
            Kind::Authorizer | Kind::OfTlsListeners | Kind::OfCluster | Kind::Retention(_) => true,
        }
    }

    /// Returns the `former` defaults of topics that are omitted, and that keep a topic's records.
    /// A new broker needs none, because no broker deletes what another would keep.
    fn missing_defaults(&self, former: &Overrides, metadata: &Metadata) -> Vec<Missing> {
        let given = self.topic_defaults();
        let in_force = InForce::of(self.broker, self.node, Some(metadata));
        let missing = former.iter().filter_map(|(name, value)| {
            let key = ConfigKey::find(name)?;
            if in_force.topic_default(key).next().is_some() {
                return None;
            }
            let alone = Overrides::from([(name.clone(), value.clone())]);
            let topics = match metadata
                .topics_kept_by(self.node, &given, &alone)
                .split_first()?
            {
                (first, []) => format!("the topic {first}"),
                (first, others) => format!("{first} and {} other topics", others.len()),
            };
            Some(Missing {
                key: key.broker_name,
                waiver: key.default,
                consequence: format!("records of {topics} would be deleted"),
                former: Some(value.clone()),
            })
        });
        missing.collect()
    }

    /// Returns what the names of a broker's registered listeners show, such as SASL_SSL. That is
    /// all that is known of one that has not noted its safeguards, as under release 0.6.0.
    fn shown_by_listeners(&self, metadata: &Metadata, node: NodeId) -> Overrides {
        let registered = metadata.member(node).into_iter();
        let names = Vec::from_iter(registered.flat_map(|it| &it.listeners).map(|it| &*it.name));
        // A protocol map can give such a name another protocol, so an unchanged name shows nothing.
        let protocol = |name| SecurityProtocol::of_name(name).filter(|_| !self.has_listener(name));
        let logins = listener_states(&names, |name| {
            protocol(name).is_some_and(|it| it.has_sasl())
        });
        let tls = listener_states(&names, |name| protocol(name).is_some_and(|it| it.has_tls()));
        let shown = [(LOGINS, logins), (TLS, tls)].into_iter();
        Overrides::from_iter(shown.filter_map(|(key, value)| Some((key.to_owned(), value?))))
    }

    fn has_listener(&self, name: &str) -> bool {
        self.listeners.contains(&name)
    }

    fn security_of(&self, listener: &str) -> Option<&ListenerSecurity> {
        self.security.listeners.get(listener).map(|it| &**it)
    }

    fn has_tls(&self, listener: &str) -> bool {
        (self.security_of(listener)).is_some_and(|it| it.tls.is_some())
    }

    fn has_login(&self, listener: &str) -> bool {
        (self.security_of(listener)).is_some_and(|it| it.sasl.is_some())
            || self.of_tls_listener(listener, CLIENT_AUTH) == Some("required")
    }

    /// Returns the value that is set for a listener, if that has TLS.
    fn of_tls_listener(&self, listener: &str, key: &str) -> Option<&str> {
        let values = &self.broker.security;
        let value = values.get(&scoped_name(listener, key)).or(values.get(key));
        value.filter(|_| self.has_tls(listener))
    }
}

/// Lists whether each listener is protected, or returns `None` if none is.
fn listener_states<'a>(all: &[&'a str], is_protected: impl Fn(&'a str) -> bool) -> Option<String> {
    let state = |name| if is_protected(name) { "on" } else { "off" };
    let states = Vec::from_iter(all.iter().map(|name| format!("{name}={}", state(name))));
    (all.iter().any(|name| is_protected(name))).then(|| states.join(","))
}

/// Returns whether a result of `listener_states` has this listener in this state.
fn has_state(states: &str, listener: &str, state: &str) -> bool {
    (states.split(',')).any(|it| it.split_once('=') == Some((listener, state)))
}

impl Safeguard {
    fn missing(&self, former: &str) -> Missing {
        let is_value = matches!(
            self.kind,
            Kind::OfCluster | Kind::OfBroker | Kind::Retention(_)
        );
        Missing {
            key: self.key,
            waiver: self.waiver,
            consequence: self.consequence.to_owned(),
            former: is_value.then(|| former.to_owned()),
        }
    }
}

/// Returns the message for the operator. Its advice for a lost file must keep everything, so the
/// waivers come apart, and last.
fn refusal(missing: &[Missing], new_broker: Option<NodeId>) -> String {
    let consequences = missing.iter().map(|it| match it.key {
        // These stand for several keys each.
        LOGINS | TLS => it.consequence.clone(),
        key => format!("without {key}, {}", it.consequence),
    });
    let mut remedies = Vec::new();
    if missing.iter().any(|it| it.former.is_none()) {
        remedies.push("write new files with `thalweg secure init`".to_owned());
    }
    let values = (missing.iter()).filter_map(|it| Some((it.key, it.former.as_ref()?)));
    remedies.extend(values.map(|(key, value)| format!("set {key}={value}")));
    let removal = new_broker.map_or_else(String::new, |NodeId(node)| {
        format!(" If this node should not join, run `thalweg cluster remove-node {node}`.")
    });
    let waivers = (missing.iter()).map(|it| format!("--override {}={}", it.key, it.waiver));
    format!(
        "the start is refused, because this configuration lacks what protects or keeps the \
         cluster's data: {}. Start with the cluster's configuration file or variables. If they are \
         lost, {}.{removal} Only to accept these consequences, start once with {}",
        Vec::from_iter(consequences).join("; "),
        remedies.join(", and "),
        Vec::from_iter(waivers).join(" ")
    )
}

/// Returns the longest `offsets.retention.minutes` of the other brokers than `local`.
pub fn offsets_retention_of_others(metadata: &Metadata, local: NodeId) -> Option<i64> {
    let minutes = metadata.brokers().filter(|it| *it != local).map(|node| {
        let noted = metadata.safeguards().get(&node);
        let value = noted.and_then(|it| it.values.get(OFFSETS_RETENTION));
        value.map_or(OFFSETS_RETENTION_DEFAULT, String::as_str)
    });
    minutes.filter_map(|it| it.parse().ok()).max()
}

/// Returns the name by which the operator sets a key of `Safeguards::values`.
pub fn broker_name(key: &str) -> &str {
    let of_topics = ConfigKey::find(key).filter(|_| BrokerKey::find(key).is_none());
    of_topics.map_or(key, |it| it.broker_name)
}

#[cfg(test)]
mod tests;
