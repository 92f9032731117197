//! Measures what ACLs and logins cost the real broker's producers.
//!
//! `cargo bench --bench security`. Each round runs both variants in alternating order, and ratios
//! are taken within a round. Topics are relaxed, so that the disk does not hide a difference.
//!
//! 1. The produce rate with 1 ACL and with 100,000. ACLs apply to this producer.
//!    Batches are small and there is no TLS, so that authorization has its largest share.
//! 2. A producer's p99 over SASL_SSL, without and with 1,000 logins a second. Each login has a full
//!    TLS handshake and SCRAM-SHA-512. The clients share the broker's cores, and skip PBKDF2.

mod support;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use support::broker::Broker;
use support::{Size, pair, print_head, print_ratios};
use thalweg_access::acl::{Operation, PatternType, Permission, ResourceType};
use thalweg_base::ByteCount;
use thalweg_client::{ClientSecurity, Connection, ConnectionConfig, Connector, text};
use thalweg_load::{Length, Plan};
use thalweg_tls::authority::Authority;
use thalweg_tls::rustls::client::Resumption;
use thalweg_wire::messages::CreateAclsRequest;
use thalweg_wire::messages::create_acls_request::AclCreation;

const SEED: u64 = 1;
const TOPIC: &str = "security";
const PASSWORD: &str = "only-for-this-benchmark";
const ACLS_PER_REQUEST: usize = 2_000;
/// Enough to keep the rate of logins while each takes several milliseconds.
const LOGIN_THREADS: u32 = 16;
const CONNECTION: ConnectionConfig = ConnectionConfig {
    client_id: "bench",
    software: "thalweg-bench",
    connect_timeout: Duration::from_secs(30),
    timeout: Duration::from_secs(30),
};

fn main() {
    let size = Size::from_args(1, 7);
    print_head(SEED);
    let files = Files::write();
    acls(&files, &size);
    logins(&files, &size);
}

fn acls(files: &Files, size: &Size) {
    let many = if size.is_full { 100_000 } else { 100 };
    let brokers = [1, many].map(|count| files.start("SASL_PLAINTEXT", count));
    let measure = |variant: usize| {
        let plan = Plan {
            producers: 4,
            batch_bytes: ByteCount::kib(1),
            request_batches: 1,
            ..plan(&brokers[variant], size, 1.2)
        };
        let (outcome, cpu_seconds) = brokers[variant].run(&plan);
        let rate = outcome.produced.records as f64 / outcome.elapsed.as_secs_f64();
        (rate, cpu_seconds / (outcome.produced.bytes as f64 / 1e9))
    };
    if size.is_full {
        // A new broker spends time on growing its cache.
        pair(0, measure);
    }
    let (mut rates, mut costs) = (Vec::new(), Vec::new());
    for round in 0..size.runs {
        let [(rate, cost), (rate_many, cost_many)] = pair(round, measure);
        println!(
            "1 ACL: {rate:.0} records/s, {cost:.2} broker CPU s/GB; {many} ACLs: {rate_many:.0} \
             records/s, {cost_many:.2} broker CPU s/GB"
        );
        rates.push(rate_many / rate);
        costs.push(cost_many / cost);
    }
    print_ratios(&format!("rate with {many} ACLs"), rates);
    print_ratios(&format!("CPU per GB with {many} ACLs"), costs);
}

fn logins(files: &Files, size: &Size) {
    let per_second = if size.is_full { 1_000 } else { 50 };
    let broker = files.start("SASL_SSL", 1);
    let security = files.client("SASL_SSL", "app");
    let plan = Plan {
        rate: Some(if size.is_full { 20_000 } else { 1_000 }),
        linger: Duration::from_millis(1),
        request_batches: 1,
        ..plan(&broker, size, 1.2)
    };
    let p99_us = || {
        let latencies = broker.run(&plan).0.produced.latencies;
        latencies.value_at_quantile(0.99) as f64 / 1e3
    };
    let measure = |variant: usize| match variant {
        0 => (p99_us(), 0.0),
        _ => during_logins(broker.address, &security, per_second, p99_us),
    };
    let mut ratios = Vec::new();
    for round in 0..size.runs {
        let [(quiet, _), (busy, reached)] = pair(round, measure);
        println!("p99 {quiet:.0} us without logins, {busy:.0} us with {reached:.0} logins/s");
        ratios.push(busy / quiet);
    }
    print_ratios(&format!("p99 with {per_second} logins/s"), ratios);
}

/// Runs `work` while clients log in on a fixed schedule. Also returns the logins per second that
/// were reached.
fn during_logins(
    address: SocketAddr,
    security: &Arc<ClientSecurity>,
    per_second: u32,
    work: impl Fn() -> f64,
) -> (f64, f64) {
    /// Stops the clients even if `work` panics.
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    drop(connect(address, security));
    let (started, is_stopped, done) = (Instant::now(), AtomicBool::new(false), AtomicU32::new(0));
    let log_in = |first| {
        for number in (first..).step_by(LOGIN_THREADS as usize) {
            let due = started + Duration::from_secs(1) * number / per_second;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if is_stopped.load(Ordering::Relaxed) {
                return;
            }
            drop(connect(address, security));
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        for first in 0..LOGIN_THREADS {
            scope.spawn(move || log_in(first));
        }
        let result = work();
        let count = f64::from(done.load(Ordering::Relaxed));
        (result, count / started.elapsed().as_secs_f64())
    })
}

fn plan(broker: &Broker, size: &Size, seconds: f64) -> Plan {
    let seconds = if size.is_full { seconds } else { 0.2 };
    Plan {
        configs: vec![("flush.messages".to_owned(), i64::MAX.to_string())],
        warm_up: Duration::from_secs_f64(seconds / 10.0),
        length: Length::Time(Duration::from_secs_f64(seconds)),
        seed: SEED,
        ..Plan::new(broker.address, TOPIC)
    }
}

fn connect(address: SocketAddr, security: &Arc<ClientSecurity>) -> Connection {
    let connected = Connection::open_with(address, "127.0.0.1", CONNECTION, Arc::clone(security));
    connected.expect("a login")
}

/// Builds ACL number `number`. The first lets `app` use the topic. Of the others, a tenth are other
/// users' on that same topic, and the rest are on names and prefixes that start like it.
fn acl(number: usize) -> AclCreation {
    let other = format!("{TOPIC}-{number}");
    let (pattern, name, user) = match number % 10 {
        _ if number == 0 => (PatternType::Prefixed, TOPIC, "app".to_owned()),
        0 => (PatternType::Prefixed, TOPIC, format!("user-{number}")),
        1..=4 => (PatternType::Prefixed, &other[..], "app".to_owned()),
        _ => (PatternType::Literal, &other[..], format!("user-{number}")),
    };
    AclCreation::default()
        .with_resource_type(ResourceType::Topic.code())
        .with_resource_name(text(name))
        .with_resource_pattern_type(pattern.code())
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(Operation::All.code())
        .with_permission_type(Permission::Allow.code())
}

/// A temporary directory with certificates and users, removed on drop.
struct Files(PathBuf);

impl Files {
    fn write() -> Self {
        let name = format!("security-files-{}", std::process::id());
        let files = Self(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name));
        fs::create_dir_all(&files.0).expect("a directory");
        let authority = Authority::new("bench");
        let year = Duration::from_hours(24 * 365);
        let issued = authority.issue("broker", &["127.0.0.1".to_owned()], year);
        for (name, content) in [
            ("ca.pem", authority.certificate_pem()),
            ("broker.pem", issued.key_pem + &issued.certificate_pem),
            ("users", format!("admin={PASSWORD}\napp={PASSWORD}\n")),
        ] {
            fs::write(files.0.join(name), content).expect("a file");
        }
        files
    }

    /// Starts a broker with `count` ACLs, and makes the load engine log in as `app`.
    fn start(&self, protocol: &str, count: usize) -> Broker {
        let directory = self.0.display();
        let config = format!(
            r#"cache-bytes = 268435456
            "listener.security.protocol.map" = "PLAINTEXT:{protocol}"
            "ssl.keystore.type" = "PEM"
            "ssl.keystore.location" = "{directory}/broker.pem"
            "sasl.enabled.mechanisms" = "SCRAM-SHA-512"
            "sasl.initial.users.file" = "{directory}/users"
            "authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            "super.users" = "User:admin""#
        );
        let app = Connector::new(self.client(protocol, "app"));
        let broker = Broker::start_for(app, &format!("security-{protocol}-{count}"), "2", &config);
        let mut admin = connect(broker.address, &self.client(protocol, "admin"));
        for first in (0..count).step_by(ACLS_PER_REQUEST) {
            let creations = (first..count.min(first + ACLS_PER_REQUEST)).map(acl);
            let request = CreateAclsRequest::default().with_creations(creations.collect());
            let results = admin.call(&request, 3).expect("a response").results;
            assert_eq!(results.iter().find(|it| it.error_code != 0), None);
        }
        broker
    }

    fn client(&self, protocol: &str, user: &str) -> Arc<ClientSecurity> {
        let lookup = |key: &str| match key {
            "security.protocol" => Some(protocol.to_owned()),
            "ssl.ca.location" => Some(self.0.join("ca.pem").display().to_string()),
            "sasl.mechanism" => Some("SCRAM-SHA-512".to_owned()),
            "sasl.username" => Some(user.to_owned()),
            "sasl.password" => Some(PASSWORD.to_owned()),
            _ => None,
        };
        let mut security = ClientSecurity::from_properties(&lookup).expect("valid properties");
        if let Some(tls) = &mut security.tls {
            // A resumed session would spare the broker its signature.
            Arc::make_mut(tls).resumption = Resumption::disabled();
        }
        Arc::new(security)
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
