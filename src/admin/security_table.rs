//! The table of the keys of TLS, SASL, the authorizer, the audit log and the console's schema
//! registry. `security_keys` parses their names and stores their values.

use SecurityKind::{Boolean, Number, OneOf, Secret, Text};

/// The definition of a security key, used by the config file, the server and the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecurityDefinition {
    /// The name without a prefix.
    pub name: &'static str,
    pub kind: SecurityKind,
    pub default: Option<&'static str>,
    /// Whether Kafka has this key too.
    pub is_kafkas: bool,
    pub doc: &'static str,
}

/// The values that a security key accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityKind {
    Text,
    /// Text that contains a password or a private key.
    Secret,
    Boolean,
    /// A whole number that is not negative.
    Number,
    OneOf(&'static [&'static str]),
}

const BUILT_IN_CLASS: &str =
    "Java classes cannot be loaded, so any but Kafka's own stops the start.";
const STORE_TYPE: &str = "Not needed, because the content shows the format.";

/// The keys that apply to the whole broker, sorted by name.
pub const OF_BROKER: &[SecurityDefinition] = &[
    key("allow.everyone.if.no.acl.found", Boolean)
        .default("false")
        .doc("Open the resources that no ACL names to everyone."),
    key("audit.log.file", Text).not_in_kafka().doc(
        "The audit log, which gets one JSON object for each login, denial and administrative \
         request. Its `event` is login, login_failed, denied, would_deny, admin, changed or lost. \
         Every creation of a topic is an admin event, with `via` broker if the broker needs the \
         topic. Topics that a request reaches only through a list, a pattern, a session or a \
         group's description are withheld without an event. Denials of one request beyond 1,000 \
         count as lost, and the first 100 have a `detail`.",
    ),
    key("authorizer.log.only", Boolean)
        .default("false")
        .not_in_kafka()
        .doc("Log denials, but allow the requests."),
    key("console.schema.registry.basic.auth.user.info", Secret)
        .not_in_kafka()
        .doc("USER:PASSWORD for the schema registry, unless its URL has them."),
    key("console.schema.registry.ssl.keystore.location", Text)
        .not_in_kafka()
        .doc("A client certificate for the schema registry, with its key."),
    key("console.schema.registry.ssl.keystore.password", Secret)
        .not_in_kafka()
        .doc("The password of the key store for the schema registry."),
    key("console.schema.registry.ssl.truststore.location", Text)
        .not_in_kafka()
        .doc("The CAs of the schema registry. Not set: those of the system."),
    key("console.schema.registry.ssl.truststore.password", Secret)
        .not_in_kafka()
        .doc("The password of the trust store for the schema registry."),
    key("console.schema.registry.url", Text).not_in_kafka().doc(
        "The schema registry with which the console decodes records for all users. No proxy is \
         used, and no redirect is followed.",
    ),
    key("java.security.auth.login.config", Text).doc(
        "The JAAS file, with the section name.KafkaServer or KafkaServer. Not set: that option in \
         KAFKA_OPTS, if any.",
    ),
    key("peer.encryption.enable", Boolean)
        .default("true")
        .not_in_kafka()
        .doc("Nodes with a peer.secret.file encrypt their links."),
    key("peer.secret.stage", OneOf(&["accept", "send", "require"]))
        .default("require")
        .not_in_kafka()
        .doc("The stages, in this order, through which a running cluster gets its first secret."),
    key("sasl.initial.users.file", Text).not_in_kafka().doc(
        "A file with lines NAME=PASSWORD in the properties format. A cluster stores these users \
         once, for both SCRAM mechanisms. The file may then be deleted, but a node with an empty \
         data directory needs it while this key is set.",
    ),
    key("super.users", Text)
        .doc("The principals to which no ACL applies, such as User:admin;User:ops."),
];

/// The keys that may have the prefix of a listener, or of a listener and a mechanism.
pub const OF_LISTENER: &[SecurityDefinition] = &[
    key("connections.max.reauth.ms", Number)
        .default("0")
        .doc("The time within which clients must log in again; 0 means never."),
    key("principal.builder.class", Text).doc(BUILT_IN_CLASS),
    key("sasl.enabled.mechanisms", Text).doc(
        "Required for SASL: any of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN and OAUTHBEARER. GSSAPI is \
         dropped from the list, with a note.",
    ),
    key("sasl.jaas.config", Secret).doc(
        "A mechanism's login module, which is optional, and counts only with the prefix of \
         listener and mechanism. PLAIN accepts its user_NAME options or, if there are none, the \
         SCRAM users. For OAUTHBEARER, its `ssl.*` options configure the connection to an https: \
         URL.",
    ),
    key("sasl.oauthbearer.allow.unverified.audience", Boolean)
        .default("false")
        .doc("Accept tokens for any audience if none is expected."),
    key("sasl.oauthbearer.allow.unverified.issuer", Boolean)
        .default("false")
        .doc("Accept tokens of any issuer if none is expected."),
    key("sasl.oauthbearer.clock.skew.seconds", Number)
        .default("30")
        .doc("The tolerance for the times in a token."),
    key("sasl.oauthbearer.expected.audience", Text).doc(
        "The audiences of which a token must name one. OAUTHBEARER needs it, unless unverified \
         audiences are allowed.",
    ),
    key("sasl.oauthbearer.expected.issuer", Text).doc(
        "The issuer that a token must name. OAUTHBEARER needs it, unless unverified issuers are \
         allowed.",
    ),
    key("sasl.oauthbearer.jwks.endpoint.refresh.ms", Number)
        .default("3600000")
        .doc(
            "The time between two fetches of the signing keys. An unknown key id also causes a \
             fetch, at most every five seconds. If a fetch fails, the old keys stay in force.",
        ),
    key("sasl.oauthbearer.jwks.endpoint.url", Text).doc(
        "Required for OAUTHBEARER: the keys that sign tokens, at an https:, http: or file: URL. \
         The system's CAs are trusted by default. No proxy is used, and no redirect is followed. \
         Unlike Kafka, the broker also starts if it cannot fetch any key.",
    ),
    key("sasl.oauthbearer.jwt.validator.class", Text).doc(BUILT_IN_CLASS),
    key("sasl.oauthbearer.sub.claim.name", Text)
        .default("sub")
        .doc("The claim of a token that holds the user name."),
    key("sasl.server.callback.handler.class", Text).doc(BUILT_IN_CLASS),
    key("ssl.ca.location", Text)
        .not_in_kafka()
        .doc("A PEM file instead of a trust store, as in librdkafka."),
    key("ssl.certificate.location", Text)
        .not_in_kafka()
        .doc("A PEM file with the certificate chain, instead of a key store, as in librdkafka."),
    key("ssl.cipher.suites", Text).doc("Restricts the cipher suites to this list."),
    key("ssl.client.auth", OneOf(&["none", "requested", "required"]))
        .default("none")
        .doc(
            "Whether clients present a certificate. On SASL_SSL it counts only with the listener's \
             prefix.",
        ),
    key("ssl.enabled.protocols", Text)
        .doc("Restricts the versions of TLS, which are TLSv1.2 and TLSv1.3."),
    key("ssl.engine.factory.class", Text).doc(BUILT_IN_CLASS),
    key("ssl.key.location", Text)
        .not_in_kafka()
        .doc("A PEM file with the private key, instead of a key store, as in librdkafka."),
    key("ssl.key.password", Secret).doc("The password of the private key."),
    key("ssl.keystore.certificate.chain", Secret)
        .doc("The certificate chain as PEM text, instead of a file."),
    key("ssl.keystore.key", Secret).doc("The private key as PEM text, instead of a file."),
    key("ssl.keystore.location", Text).doc(
        "The private key and its chain, as PEM, PKCS12 or JKS. Changed files apply to new \
         connections within two seconds. The old ones stay in force, with an error in the log, if \
         the new ones cannot be read, or would replace a valid certificate by one that is not \
         valid now or has lost the advertised name.",
    ),
    key("ssl.keystore.password", Secret).doc("The password of the key store."),
    key("ssl.keystore.type", Text).doc(STORE_TYPE),
    key("ssl.principal.mapping.rules", Text)
        .doc("Kafka's rules that map a certificate's subject to the user name."),
    key("ssl.truststore.certificates", Secret)
        .doc("The CAs of client certificates as PEM text, instead of a file."),
    key("ssl.truststore.location", Text).doc(
        "The CAs of client certificates, as PEM, PKCS12 or JKS. A changed file takes effect if it \
         can be read, even if a changed key store is refused.",
    ),
    key("ssl.truststore.password", Secret).doc("The password of the trust store."),
    key("ssl.truststore.type", Text).doc(STORE_TYPE),
];

impl SecurityDefinition {
    /// Returns the definitions of all security keys.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        OF_BROKER.iter().chain(OF_LISTENER)
    }

    /// Finds a key by its name without a prefix, in Kafka's spelling.
    pub fn find(name: &str) -> Option<&'static Self> {
        Self::all().find(|key| key.name == name)
    }

    const fn default(mut self, default: &'static str) -> Self {
        self.default = Some(default);
        self
    }

    const fn not_in_kafka(mut self) -> Self {
        self.is_kafkas = false;
        self
    }

    const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }
}

/// Defines one of Kafka's keys that has no default.
const fn key(name: &'static str, kind: SecurityKind) -> SecurityDefinition {
    SecurityDefinition {
        name,
        kind,
        default: None,
        is_kafkas: true,
        doc: "",
    }
}
