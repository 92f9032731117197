//! An already running broker, local or remote, named on the command line.

use std::fmt;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use thalweg_client::Connector;
use thalweg_client::first_answer;
use thalweg_load::LoadError;
use thalweg_load::admin::Admin;

use crate::base::address::Address;
use crate::brokers::local::LocalBroker;
use crate::brokers::metrics::MetricsUrl;
use thalweg_load::process::ProcessSample;

/// Timeout for connecting and for each response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A broker that loadgen neither starts nor stops.
#[derive(Clone, Debug)]
pub struct ExternalBroker {
    pub name: String,
    pub address: Address,
    /// More brokers of the same cluster, for when `address` does not answer.
    pub alternatives: Vec<Address>,
    /// Local process, directory and metrics, as far as the command line gives them.
    pub local: LocalBroker,
}

/// An attribute that may follow a local broker's address, such as `pid=N`.
#[derive(Clone, Debug)]
pub enum BrokerAttribute {
    Pid(u32),
    Data(PathBuf),
    Metrics(MetricsUrl),
}

impl ExternalBroker {
    /// Parses NAME=HOST:PORT.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, address) = text.split_once('=').unwrap_or(("", text));
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        if name.is_empty() || !name.chars().all(is_plain) {
            return Err(format!(
                "{text:?} is not NAME=HOST:PORT with a name of letters, digits, `-`, `_` and `.`"
            ));
        }
        Self::named(name, address)
    }

    pub fn named(name: &str, address: &str) -> Result<Self, String> {
        let address = Address::parse(address).map_err(|why| format!("{name}: {why}"))?;
        Ok(Self {
            name: name.to_string(),
            address,
            alternatives: Vec::new(),
            local: LocalBroker::default(),
        })
    }

    /// Selects the first of the broker's addresses that responds.
    pub fn bootstrapped(self, connector: &Connector) -> Result<Self, String> {
        let all = [std::slice::from_ref(&self.address), &self.alternatives].concat();
        let address =
            first_responsive(&all, connector).map_err(|why| format!("{}: {why}", self.name))?;
        Ok(Self { address, ..self })
    }

    pub fn apply(&mut self, attribute: &BrokerAttribute) {
        match attribute.clone() {
            BrokerAttribute::Pid(pid) => self.local.pids.push(pid),
            BrokerAttribute::Data(directory) => self.local.data = Some(directory),
            BrokerAttribute::Metrics(url) => self.local.metrics.push(url),
        }
    }

    /// Checks the broker and its attributes before anything is started or measured.
    ///
    /// # Errors
    /// The address is unreachable or not a Kafka broker, or an attribute is wrong.
    pub fn check(&self, connector: &Connector) -> Result<(), String> {
        let fail = |why: String| Err(format!("{self}: {why}"));
        if let Err(error) = TcpStream::connect_timeout(&self.address.socket, TIMEOUT) {
            return fail(format!("cannot be reached: {error}"));
        }
        let connected = Admin::open(self.address.register(connector), connector, TIMEOUT);
        match connected.and_then(|mut admin| admin.brokers()) {
            Ok(1..) => {}
            Ok(0) => return fail("lists no broker, not even itself".into()),
            Err(error @ LoadError::Security(_)) => return fail(error.to_string()),
            Err(error) => {
                let why = explain(&error);
                return fail(format!("something answers, but not a Kafka broker: {why}"));
            }
        }
        let is_gone = |pid: &&u32| ProcessSample::of(**pid).is_none();
        match self.local.pids.iter().find(is_gone) {
            Some(pid) => fail(format!("there is no process {pid} here")),
            None => match &self.local.data {
                Some(directory) if !directory.is_dir() => {
                    fail(format!("there is no folder {} here", directory.display()))
                }
                _ => self.local.read_metrics().map(drop).or_else(fail),
            },
        }
    }
}

/// Returns the first of `brokers` that responds. A single address is returned without a check.
/// Registers all of them with `connector`.
pub fn first_responsive(brokers: &[Address], connector: &Connector) -> Result<Address, String> {
    let sockets = Vec::from_iter(brokers.iter().map(|it| it.register(connector)));
    let attempts = brokers.iter().map(|it| (it.clone(), connector.clone()));
    // A frozen broker still accepts connections, so wait for a response.
    let greet = |(broker, connector): (Address, Connector)| {
        Admin::connect(broker.socket, &connector).map(|_| broker)
    };
    let is_final = |error: &LoadError| matches!(error, LoadError::Security(_));
    let found = match brokers {
        [only] => return Ok(only.clone()),
        _ => first_answer(attempts.collect(), greet, is_final),
    };
    match found {
        Some(Ok(address)) => Ok(address),
        Some(Err(error)) if is_final(&error) => Err(error.to_string()),
        _ => Err(format!("none of {sockets:?} answers")),
    }
}

fn explain(error: &LoadError) -> String {
    match error {
        LoadError::Socket { error, .. } => match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                format!("no answer within {} s", TIMEOUT.as_secs())
            }
            ErrorKind::UnexpectedEof => "it hung up".to_string(),
            _ => error.to_string(),
        },
        other => other.to_string(),
    }
}

impl fmt::Display for ExternalBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.address.socket)
    }
}

impl BrokerAttribute {
    pub fn key(&self) -> &'static str {
        match self {
            Self::Pid(_) => "pid",
            Self::Data(_) => "data",
            Self::Metrics(_) => "metrics",
        }
    }

    /// Parses KEY=VALUE. Returns `None` for other keys, as in NAME=HOST:PORT.
    pub fn parse(text: &str) -> Option<Result<Self, String>> {
        let (key, value) = text.split_once('=')?;
        Some(match key {
            "pid" => u32::from_str(value)
                .map(Self::Pid)
                .map_err(|_| format!("{text}: expected a process id")),
            "data" => Ok(Self::Data(value.into())),
            "metrics" => MetricsUrl::parse(value).map(Self::Metrics),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn a_broker_has_a_name_and_an_address() {
        let running = ExternalBroker::parse("other=127.0.0.1:9092").unwrap();

        assert_eq!(running.to_string(), "other at 127.0.0.1:9092");
        assert!(running.local.pids.is_empty());
        for wrong in ["127.0.0.1:9092", "=127.0.0.1:9092", "a/b=127.0.0.1:9092"] {
            let why = ExternalBroker::parse(wrong).unwrap_err();
            assert!(why.contains("NAME=HOST:PORT"), "{why}");
        }
        let why = ExternalBroker::parse("other=127.0.0.1").unwrap_err();
        assert!(why.starts_with("other: 127.0.0.1: "), "{why}");
    }

    #[test]
    fn an_unreachable_address_and_a_non_kafka_server_give_different_errors() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let web = ExternalBroker::parse(&format!("web={address}")).unwrap();
        let server = thread::spawn(move || {
            // The first connection only checks reachability.
            for mut stream in listener.incoming().flatten().take(2) {
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            }
        });

        let wrong_protocol = web.check(&Connector::plaintext()).unwrap_err();
        server.join().unwrap();
        let gone = web.check(&Connector::plaintext()).unwrap_err();

        let not_kafka = format!("web at {address}: something answers, but not a Kafka broker");
        assert!(wrong_protocol.starts_with(&not_kafka), "{wrong_protocol}");
        let unreachable = format!("web at {address}: cannot be reached: ");
        assert!(gone.starts_with(&unreachable), "{gone}");
    }

    #[test]
    fn a_broker_that_takes_the_connection_and_is_silent_is_not_chosen() {
        use std::io::Read;

        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let brokers = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let brokers = brokers.map(|it| Address::parse(&it.to_string()).unwrap());
        let [_frozen, good] = listeners;
        std::thread::spawn(move || {
            let (mut stream, _) = good.accept().unwrap();
            // An empty ApiVersions v3 response, with the correlation id of the request.
            let mut request = [0; 12];
            stream.read_exact(&mut request).unwrap();
            let mut response = [0, 0, 0, 12, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0];
            response[4..8].copy_from_slice(&request[8..]);
            stream.write_all(&response).unwrap();
            stream.read_to_end(&mut Vec::new())
        });

        let found = first_responsive(&brokers, &Connector::plaintext());
        assert_eq!(found.as_ref(), Ok(&brokers[1]));
    }
}
