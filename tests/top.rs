//! Tests of `thalweg top`, once and on a terminal, and of the other commands that read the console.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::Authority;
use thalweg_wire::client::encode;
use thalweg_wire::messages::MetadataRequest;

use crate::support::terminal::{INTERRUPT, Terminal};
use crate::support::{Broker, Scratch, batch_of, system, wait_for};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");
const FLAGS: [&str; 5] = ["--dev", "--cores", "1", "--console", "127.0.0.1:0"];
const LEAVES_SCREEN: &str = "\x1b[?25h\x1b[?1049l";

fn console_of(broker: &Broker) -> String {
    wait_for("the console's address", || {
        let banner = broker.banner();
        let line = banner.lines().find(|it| it.trim().starts_with("console"))?;
        let url = line
            .split(' ')
            .find(|it| it.starts_with("http") && it.ends_with('/'));
        url.map(str::to_owned)
    })
}

fn isolated(program: &str) -> Command {
    let mut command = Command::new(program);
    command
        .env_remove("THALWEG_COMMAND_CONFIG")
        .env_remove("NO_COLOR");
    system::die_with_parent(&mut command);
    command
}

fn top(url: &str, flags: &[&str]) -> Command {
    let mut command = isolated(THALWEG);
    command.args(["top", "--console", url]).args(flags);
    command
}

/// Runs `top` without a terminal, and returns its exit code and all output.
fn piped(url: &str, flags: &[&str]) -> (i32, String) {
    let output = top(url, flags).stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text.unwrap())
}

#[track_caller]
fn assert_ends((code, text): (i32, String), expected_code: i32, expected: &str) {
    assert!(
        code == expected_code && text.contains(expected),
        "{code}: {text}"
    );
    assert!(!text.contains("s3cret"), "{text}");
}

#[test]
fn clients_and_a_topic_s_traffic_are_listed_and_described() {
    let scratch = Scratch::new("clients");
    let broker = Broker::start(&scratch.path("data"), &FLAGS);
    let (url, id) = (console_of(&broker), "a\x1b[2J\n&b");
    let run = |words: &[&str]| {
        let mut command = isolated(THALWEG);
        let output = command
            .args(words)
            .args(["--console", &url])
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code().unwrap(), text.unwrap())
    };
    let (mut client, mut named) = (broker.connect(), broker.connect());
    client.create_topic("orders", 2);
    client.produce("orders", 1, Some(batch_of(&[b"1", b"2", b"3"])));
    named.send_raw(&encode(&MetadataRequest::default(), 9, 1, id).unwrap());
    named.receive();
    drop((client, named));

    let found = |words: &str, pointer: &str| {
        wait_for(pointer, || {
            let words = Vec::from_iter(words.split(' ').chain(["--format", "json"]));
            let json: Value = run(&words).1.parse().ok()?;
            json.pointer(pointer).filter(|it| !it.is_null()).cloned()
        })
    };

    let per_batch = "/rows/0/producer/records_per_batch";
    assert_eq!(found("client list --topic orders", per_batch), 3.0);
    assert_eq!(found(&format!("client describe {id}"), "/0/client_id"), id);
    assert_eq!(found("topic traffic orders", "/partitions/1/share"), 1.0);
    assert_ends(run(&["client", "list"]), 0, r"a\u{1b}[2J\n&b");
    assert_ends(
        run(&["client", "describe", id]),
        0,
        r"Client: a\u{1b}[2J\n&b",
    );
    assert_ends(run(&["topic", "traffic", "orders"]), 0, "100 %");
    assert_ends(run(&["client", "describe", "absent"]), 1, "no client");
    assert_ends(run(&["topic", "traffic", "a/b"]), 1, "no topic");
}

#[test]
fn top_prints_the_figures_once_with_names_escaped() {
    let scratch = Scratch::new("top");
    let broker = Broker::start(&scratch.path("data"), &FLAGS);
    let url = console_of(&broker);
    let mut client = broker.connect();
    client.create_topic("orders", 3);
    client.produce("orders", 0, Some(batch_of(&[b"1", b"2", b"3"])));
    let reset = "group reset-offsets billing --topic orders --to-earliest --execute";
    let server = format!("--bootstrap-server={}", broker.address);
    let reset = isolated(THALWEG)
        .args(reset.split(' '))
        .arg(server)
        .output();
    assert!(reset.unwrap().status.success());
    let mut named = broker.connect();
    let request = encode(&MetadataRequest::default(), 9, 1, "a\x1b[2J\u{9b}").unwrap();

    let json = wait_for("the lag and the client", || {
        named.send_raw(&request);
        named.receive();
        let (_, json) = piped(&url, &["--output", "json"]);
        (json.contains(r#""lag_records":"3""#) && json.contains("[2J")).then_some(json)
    });
    let (code, text) = piped(&url, &[]);

    let figures: Value = json.parse().unwrap();
    assert_eq!(figures["topics"]["rows"][0]["partitions"], 3);
    assert_eq!(figures["nodes"]["rows"][0]["is_ready"], true);
    for expected in [
        "Nodes: 1",
        "\n  orders  ",
        "\n  billing  3 ",
        r"a\u{1b}[2J\u{9b}",
    ] {
        assert!(code == 0 && text.contains(expected), "{expected}: {text}");
    }
    assert!(!(text + &json).contains(['\x1b', '\u{9b}']));
    let (_, only) = piped(&url, &["--only", "topics", "--filter", "a&b"]);
    assert!(
        only.ends_with("\n\nTopics: nothing matches the filter 'a&b'\n") && !only.contains("Nodes"),
        "{only}"
    );
}

#[test]
fn top_follows_the_broker_and_the_keys_and_restores_the_terminal() {
    let scratch = Scratch::new("top");
    let broker = Broker::start(&scratch.path("data"), &FLAGS);
    let mut shell = isolated("sh");
    let script = r#"stty -g; "$0" top --console "$1"; echo " ended with $?"; stty -g"#;
    shell.args(["-c", script, THALWEG, &console_of(&broker)]);
    let mut terminal = Terminal::start(shell);
    terminal.await_text("Topics: none");

    broker.connect().create_topic("alpha", 1);
    broker.connect().create_topic("beta", 2);
    terminal.await_text("Topics: 2");
    let before = terminal.await_text("records in/s v").len();
    terminal.press("<r");
    wait_for("the new order", || {
        let shown = terminal.await_text("topic v");
        let frame = shown[before..].rsplit("\x1b[H").next()?;
        (frame.find("beta")? < frame.find("alpha")?).then_some(())
    });
    terminal.press("/nothing\n");
    terminal.await_text("Filter: nothing  (Esc");
    broker.kill();
    terminal.await_text("s old: no console answers at");
    terminal.press("q");

    let (_, shown) = terminal.end();
    let settings = shown.lines().next().unwrap();
    let end = format!("{LEAVES_SCREEN} ended with 0\r\n{settings}\r\n");
    assert!(shown.ends_with(&end), "{shown:?}");
}

#[test]
fn a_signal_or_ctrl_c_restores_the_terminal() {
    let scratch = Scratch::new("top");
    let broker = Broker::start(&scratch.path("data"), &FLAGS);
    let url = console_of(&broker);
    let mut shell = isolated("sh");
    let script = r#"echo $$; exec "$0" top --console "$1""#;
    shell.args(["-c", script, THALWEG, &url]);
    let (signalled, mut interrupted) = (Terminal::start(shell), Terminal::start(top(&url, &[])));
    let shown = signalled.await_text("q quit");
    interrupted.await_text("q quit");

    system::terminate(shown.lines().next().unwrap().parse().unwrap());
    interrupted.press(INTERRUPT);

    let [signalled, interrupted] = [signalled, interrupted].map(Terminal::end);
    assert_eq!(signalled.0.signal(), Some(libc::SIGTERM));
    assert_eq!(interrupted.0.code(), Some(0));
    assert!(signalled.1.ends_with(LEAVES_SCREEN) && interrupted.1.ends_with(LEAVES_SCREEN));
}

#[test]
fn top_says_what_to_do_if_the_address_is_no_console() {
    let scratch = Scratch::new("top");
    let metrics = free_ports(1).unwrap()[0].to_string();
    let flags = [&FLAGS[..], &["--metrics", &metrics]].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    let url = console_of(&broker);

    assert_ends(piped(&metrics, &[]), 1, "is not a Thalweg console");
    assert_ends(piped("http://a:s3cret@localhost", &[]), 2, "--console must");
    broker.kill();
    assert_ends(
        piped(&url, &[]),
        75,
        "no console answers at http://127.0.0.1:",
    );
}

#[test]
fn top_logs_in_over_https_with_the_client_properties() {
    let scratch = Scratch::new("top");
    let write = |name: &str, text: &str| {
        std::fs::write(scratch.path(name), text).unwrap();
        scratch.path(name).display().to_string()
    };
    let authority = Authority::new("test");
    let issued = authority.issue(
        "broker",
        &["127.0.0.1".to_owned()],
        Duration::from_hours(24),
    );
    let keystore = write("broker.pem", &(issued.key_pem + &issued.certificate_pem));
    let ca = write("ca.pem", &authority.certificate_pem());
    let users = write("users", "admin=s3cret-1\nann=s3cret-2\n");
    let ports = free_ports(2).unwrap();
    let config = format!(
        "listeners=SASL_SSL://{},PLAINTEXT://{}\nssl.keystore.type=PEM\n\
         ssl.keystore.location={keystore}\nsasl.enabled.mechanisms=SCRAM-SHA-256\n\
         sasl.initial.users.file={users}\nsuper.users=User:admin\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n",
        ports[0], ports[1]
    );
    let mut serve = isolated(THALWEG);
    serve.args(["serve", "--dev", "--cores", "1", "--console", "0.0.0.0:0"]);
    serve.args(["--config", &write("server.properties", &config)]);
    serve.arg("--data-dir").arg(scratch.path("data"));
    let broker = Broker::start_at(&scratch.path("data"), serve, Some(ports[1]));
    let url = format!(
        "https://127.0.0.1:{}",
        console_of(&broker).rsplit(':').next().unwrap()
    );
    let run = |ca: &str, protocol: &str, user: &str, password: &str| {
        let properties = format!(
            "security.protocol={protocol}\nssl.ca.location={ca}\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={user}\nsasl.password={password}\n"
        );
        piped(&url, &["--command-config", &write("client", &properties)])
    };
    let other = write("other.pem", &Authority::new("other").certificate_pem());

    assert_ends(run(&ca, "SASL_SSL", "admin", "s3cret-1"), 0, "Nodes: 1");
    assert_ends(
        run(&ca, "SASL_SSL", "ann", "s3cret-2"),
        0,
        "Nodes: this needs",
    );
    assert_ends(
        run(&ca, "SASL_SSL", "ann", "s3cret-3"),
        78,
        "refuses the login",
    );
    assert_ends(run(&ca, "SSL", "", ""), 78, "needs a login");
    assert_ends(
        run(&other, "SASL_SSL", "admin", "s3cret-1"),
        78,
        "TLS to https",
    );
}
