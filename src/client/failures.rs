//! Words the errors of connections and brokers for the user, and decides which are retriable.

use std::borrow::Cow;
use std::io::{Error, ErrorKind};
use std::time::Duration;

use crate::responses::Entries;
use crate::{ClientError, Connection, Connector, Failure};
use thalweg_base::failure::Cause;
use thalweg_wire::ErrorCode;
use thalweg_wire::awaited::Awaited;

/// Where the user reads an error. Its advice names only what exists there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    Commands,
    Console,
}

impl Interface {
    /// Returns the wording for this interface.
    pub(crate) fn choose<T>(self, for_commands: T, for_console: T) -> T {
        match self {
            Self::Commands => for_commands,
            Self::Console => for_console,
        }
    }
}

impl Connector {
    /// Turns a non-zero error code into a failure with its name, the broker's message and a hint.
    pub fn check(&self, code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
        match code {
            0 => Ok(()),
            _ => Err(self.rejection(code, message, what)),
        }
    }

    /// Like `check`, for each entry of a response.
    pub(crate) fn check_all(&self, response: &impl Entries, what: &str) -> Result<(), Failure> {
        let mut outcomes = response.outcomes();
        outcomes.try_for_each(|it| self.check(it.code, it.message, what))
    }

    /// Fails if `code` is a denial by an ACL. For requests whose other errors are tolerated.
    pub fn check_allowed(&self, code: i16, what: &str) -> Result<(), Failure> {
        match ErrorCode::from_i16(code) {
            Some(error) if is_denial(error) => Err(self.rejection(code, None, what)),
            _ => Ok(()),
        }
    }

    pub(crate) fn rejection(&self, code: i16, message: Option<&str>, what: &str) -> Failure {
        let error = ErrorCode::from_i16(code);
        let denial = error.is_some_and(is_denial).then(|| self.missing_acl());
        let advice = error.and_then(|it| self.interface.choose(next_step(it), console_step(it)));
        let details = [message, denial.as_deref(), advice];
        let details: Vec<&str> = details.into_iter().flatten().collect();
        let suffix = if details.is_empty() {
            String::new()
        } else {
            format!(": {}", details.join("; "))
        };
        let name = error.map_or("an unknown error", ErrorCode::name);
        let message = format!("{what}: {name} ({code}){suffix}");
        let failure = match error.is_some_and(is_transient) {
            true => Failure::try_again(message),
            false => Failure::failed(message),
        };
        failure.caused_by(Cause::Broker(code))
    }

    /// Words a denial by the broker's authorizer, with the user and the ACLs that it needs.
    pub fn missing_acl(&self) -> String {
        let user = self.security.user();
        let who = user.map_or("this client".to_owned(), |it| format!("user {}", shown(it)));
        let work = self.interface.choose("this command", "this");
        let needed = (self.needed_acls).map(|it| format!(": {work} needs {it}"));
        let remedy = self.interface.choose(
            "check that with `thalweg acl explain`, and allow it with `thalweg acl grant`",
            "allow it on the Security page",
        );
        format!(
            "{who} lacks an ACL, or one denies it{}; an administrator can {remedy}",
            needed.unwrap_or_default()
        )
    }
}

/// Formats the message for a broker that is not serving clients yet.
pub fn waits(address: &str, awaited: &[Awaited]) -> String {
    match awaited {
        [] => format!("the broker at {address} is about to start: all nodes are connected"),
        _ => format!(
            "the broker at {address} serves no clients yet: it waits for {}; a first start needs \
             all nodes, a restart needs a majority; if they are running, 'thalweg doctor --peers \
             LIST' shows why they cannot connect",
            Awaited::list(awaited)
        ),
    }
}

/// Formats a name for a message, quoted if it has characters that are illegal in topic names.
pub fn shown(name: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if !name.is_empty() && name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.escape_debug()).into()
    }
}

/// Words an error of the connection to `address`. `connection` is `None` during the handshake.
pub(crate) fn connection_failure(
    address: &str,
    connection: Option<&Connection>,
    connector: &Connector,
    error: ClientError,
) -> Failure {
    let refused = |why: String| {
        Failure::config(format!(
            "{address}: {why} (client properties: --command-config FILE)"
        ))
    };
    Failure::failed(match error {
        ClientError::Unreachable(_, error) | ClientError::Io(error) => {
            let waited = connection.map_or(connector.config.timeout, Connection::timeout);
            return io_failure(address, connection.is_some(), waited, &error);
        }
        ClientError::Version { key, .. } => {
            format!("the broker at {address} does not offer this request (API key {key})")
        }
        ClientError::Framing(_) => format!(
            "{address} does not speak Kafka: give the address of a broker's listener with \
             --bootstrap-server"
        ),
        ClientError::LoginFailed(why) => return refused(why).caused_by(Cause::LoginFailed),
        ClientError::Security(why) => return refused(why),
        ClientError::Encode(error) => format!("cannot encode the request: {error}"),
        ClientError::Decode(error) => format!("{address}: {error}"),
    })
}

/// Converts an I/O error into a retriable failure; the request's outcome is unknown. `is_broker`
/// means that ApiVersions succeeded, so the peer is known to be a broker.
pub(crate) fn io_failure(
    address: &str,
    is_broker: bool,
    waited: Duration,
    error: &Error,
) -> Failure {
    Failure::try_again(match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => format!(
            "no response from {address} within {} s; is it a Kafka-protocol broker, and is it \
             healthy?",
            waited.as_secs()
        ),
        _ if is_broker => format!(
            "the broker at {address} closed the connection: it has stopped or is restarting; the \
             outcome of the last request is unknown"
        ),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => format!(
            "{address} closed the connection without a response; is a Kafka-protocol broker \
             listening there? A port of --peers does that, too: clients must use the --listen \
             port"
        ),
        _ => format!(
            "the connection to {address} failed: {error}; is a Kafka-protocol broker listening \
             there?"
        ),
    })
}

fn is_denial(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

/// Returns true if the same command may succeed later. Excludes errors that Kafka calls retriable
/// but that need user action, such as creating the topic.
fn is_transient(error: ErrorCode) -> bool {
    let needs_user_action = matches!(
        error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
            | ErrorCode::ListenerNotFound
            | ErrorCode::ElectionNotNeeded
    );
    error.is_retriable() && !needs_user_action
}

/// Returns a hint on how to resolve `error`.
fn next_step(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::UnknownTopicOrPartition => {
            "`thalweg topic list` shows the existing topics, `thalweg topic create NAME` creates \
             one"
        }
        ErrorCode::TopicAlreadyExists => {
            "choose another name, or inspect the topic with `thalweg topic describe NAME`"
        }
        ErrorCode::InvalidTopicException => {
            "a name has up to 249 letters, digits, dots, underscores and hyphens"
        }
        ErrorCode::InvalidPartitions => {
            "the partition count must be at least 1, and can only be increased"
        }
        ErrorCode::InvalidReplicationFactor => {
            "choose another with --replication-factor; `thalweg cluster status` shows the nodes"
        }
        ErrorCode::InvalidConfig => {
            "`thalweg config describe --topic NAME --all` shows all configs and their values"
        }
        ErrorCode::MessageTooLarge => {
            "shorten the record, or raise the topic's max.message.bytes with `thalweg config set`"
        }
        ErrorCode::OffsetOutOfRange => {
            "the offset was deleted or does not exist yet: `thalweg consume --from-beginning` \
             starts at the earliest offset"
        }
        ErrorCode::CorruptMessage => {
            "records are corrupt, and the broker's log lists them: `thalweg consume --partition \
             P --offset N` resumes after them, and `thalweg group reset-offsets --to-offset N` \
             moves a group there"
        }
        ErrorCode::KafkaStorageError => "see the broker's log: its disk is full or has failed",
        ErrorCode::CoordinatorNotAvailable => {
            "`thalweg cluster status` shows whether a node is missing or a disk is full"
        }
        ErrorCode::NotController => {
            "repeat the command, perhaps with another --bootstrap-server; `thalweg cluster status` \
             shows whether there is a controller"
        }
        ErrorCode::RequestTimedOut => {
            "check whether it has taken effect before you repeat it; `thalweg cluster status` \
             shows what is missing"
        }
        ErrorCode::SecurityDisabled => {
            "ACLs need the broker setting \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        }
        ErrorCode::GroupIdNotFound => "`thalweg group list` shows the existing groups",
        ErrorCode::NonEmptyGroup => "stop its members first: `thalweg group describe` shows them",
        _ => return None,
    })
}

/// Like `next_step`, in the words of the console's pages.
fn console_step(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::UnknownTopicOrPartition => "the Topics page lists the existing topics",
        ErrorCode::TopicAlreadyExists => "choose another name",
        ErrorCode::InvalidReplicationFactor => "choose another replication factor",
        ErrorCode::MessageTooLarge => "shorten the record, or raise the topic's max.message.bytes",
        ErrorCode::OffsetOutOfRange => "the offset was deleted or does not exist yet",
        ErrorCode::CorruptMessage => "records are corrupt, and the broker's log lists them",
        ErrorCode::CoordinatorNotAvailable | ErrorCode::NotController => {
            "the Cluster page shows whether a node is missing or a disk is full"
        }
        ErrorCode::RequestTimedOut => "check whether it has taken effect before you repeat it",
        ErrorCode::GroupIdNotFound => "the Groups page lists the existing groups",
        ErrorCode::NonEmptyGroup => "stop its members first",
        ErrorCode::InvalidConfig => return None,
        _ => return next_step(error),
    })
}
