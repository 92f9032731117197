//! `thalweg user`: adds, lists and removes users, which are SCRAM credentials (KIP-554).

use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::PathBuf;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use super::arguments::{Broker, Output};
use super::table::Table;
use super::{Failure, hint, paths, print_line};
use encoding_rs_io::DecodeReaderBytesBuilder;
use thalweg_access::Secret;
use thalweg_access::jaas::has_placeholder;
use thalweg_access::sasl::{ITERATIONS, Mechanism, ScramMechanism};
use thalweg_client::admin::users::{PASSWORD_BYTES_MAX, check_name, mechanism_name};
use thalweg_client::{Connector, shown};
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_runtime::read_hidden_line;
use thalweg_tls::random_bytes;

#[derive(Debug, Subcommand)]
pub enum User {
    /// Add a user, or give one a new password.
    ///
    /// Prompts for the password on a terminal, and otherwise reads the first line of standard
    /// input. Only a salted hash of it is sent to the broker.
    #[command(after_help = "Examples:\n  thalweg user add alice\n  \
        thalweg user add billing --generate-password")]
    Add(AddUser),
    /// List the users and their mechanisms.
    #[command(after_help = "Example:\n  thalweg user list --output json")]
    List {
        #[command(flatten)]
        broker: Broker,
    },
    /// Remove a user other than yourself. Its ACLs remain.
    #[command(after_help = "Example:\n  thalweg user remove alice")]
    Remove {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Flags of `user add`.
#[derive(Args, Debug)]
pub struct AddUser {
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Read the password from the first line of this file.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    password_file: Option<PathBuf>,
    /// Generate a random password, and print it once.
    #[arg(long, conflicts_with = "password_file")]
    generate_password: bool,
    /// Set the password only for SCRAM-SHA-256 or SCRAM-SHA-512. The other mechanism keeps its
    /// password only if that was also set in this way [default: both].
    #[arg(long, value_name = "MECHANISM", value_parser = parse_mechanism)]
    mechanism: Option<ScramMechanism>,
    /// Rounds of the password's hash.
    #[arg(long, value_name = "N", default_value_t = *ITERATIONS.start())]
    #[arg(value_parser = parse_iterations)]
    iterations: u32,
    #[command(flatten)]
    broker: Broker,
}

/// Runs a `user` subcommand.
pub fn run(command: &User, connector: &Connector) -> Result<u8, Failure> {
    match command {
        User::Add(options) => add(options, connector),
        User::List { broker } => list(broker, connector),
        User::Remove { name, broker } => remove(name, broker, connector),
    }
    .map(|()| 0)
}

fn add(options: &AddUser, connector: &Connector) -> Result<(), Failure> {
    let (name, broker) = (&options.name, &options.broker);
    check_name(name)?;
    // Connect first, so that an unreachable broker is reported before the password prompt.
    let mut client = broker.connect(connector)?;
    let password = password(options)?;
    if !client.is_open() {
        client = broker.connect(connector)?;
    }
    let (only, iterations) = (options.mechanism, options.iterations);
    let names = client.set_password(name, &password, only, iterations)?;
    let generated = options.generate_password.then(|| password.expose());
    if broker.output == Output::Json {
        return print_line(json!({"user": name, "mechanisms": names, "password": generated}));
    }
    let (name, names) = (shown(name), names.join(" and "));
    print_line(format_args!("User {name} can log in with {names}."))?;
    if let Some(generated) = generated {
        print_line(format_args!("Password, shown only once: {generated}"))?;
    }
    hint(&format!(
        "Next: thalweg acl grant --user {name} --producer --topic TOPIC"
    ));
    Ok(())
}

fn list(broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let mut table = Table::new(&["user", "mechanisms"]);
    let mut users = Vec::new();
    for user in broker.admin(connector).describe_users()? {
        let name = shown(&user.user);
        let all = || user.credential_infos.iter();
        let names: Vec<&str> = all().map(mechanism_name).collect();
        table.row(vec![name.into_owned(), names.join(", ")]);
        let credentials =
            all().map(|it| json!({"mechanism": mechanism_name(it), "iterations": it.iterations}));
        let credentials: Vec<_> = credentials.collect();
        users.push(json!({"user": user.user.as_str(), "credentials": credentials}));
    }
    broker.print(table, json!(users))
}

fn remove(name: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    broker.admin(connector).delete_user(name)?;
    let user = shown(name);
    broker.print(format!("Removed user {user}."), json!({"removed": name}))?;
    hint(&format!(
        "Its ACLs remain: thalweg acl revoke --user {user} --all"
    ));
    Ok(())
}

fn password(options: &AddUser) -> Result<Secret, Failure> {
    if options.generate_password {
        let random = random_bytes::<24>();
        return Ok(Secret::new(BASE64_URL_SAFE_NO_PAD.encode(random)));
    }
    let (source, read) = match &options.password_file {
        Some(file) => {
            let text = thalweg_files::read_text(file, SETTINGS_BYTES_MAX);
            let read = (text.map_err(|error| error.cause)).and_then(|it| first_line(it.as_bytes()));
            (file.display().to_string(), read)
        }
        None if io::stdin().is_terminal() => ("the terminal".to_owned(), prompt()),
        None => ("standard input".to_owned(), first_line(io::stdin())),
    };
    let unreadable = |error| format!("cannot read the password from {source}: {error}");
    let password = read.map_err(unreadable).map_err(Failure::failed)?;
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Failure::usage(format!(
            "the password from {source} must have 1 to {PASSWORD_BYTES_MAX} bytes; \
             --generate-password makes one"
        )));
    }
    if options.password_file.is_some() && has_placeholder(&password) {
        return Err(Failure::usage(format!(
            "a ${{...}} is not replaced in {source}; write the password itself, or give a password \
             with these characters on standard input"
        )));
    }
    Ok(Secret::new(password))
}

fn prompt() -> io::Result<String> {
    let password = read_hidden_line("Password: ")?;
    if password != read_hidden_line("Repeat it: ")? {
        return Err(io::Error::other("the two entries differ"));
    }
    Ok(password)
}

fn first_line(from: impl Read) -> io::Result<String> {
    let mut line = String::new();
    let mut decoder = DecodeReaderBytesBuilder::new();
    let text = decoder.utf8_passthru(true).strip_bom(true).build(from);
    BufReader::new(text.take(2 * PASSWORD_BYTES_MAX as u64)).read_line(&mut line)?;
    if line.contains('\0') {
        let why = "it is UTF-32, or UTF-16 without a byte-order mark: save it as UTF-8";
        return Err(io::Error::other(why));
    }
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn parse_mechanism(text: &str) -> Result<ScramMechanism, String> {
    match Mechanism::of_name(&text.to_ascii_uppercase()) {
        Some(Mechanism::Scram(mechanism)) => Ok(mechanism),
        _ => Err("expected SCRAM-SHA-256 or SCRAM-SHA-512".to_owned()),
    }
}

fn parse_iterations(text: &str) -> Result<u32, String> {
    let count = text.parse().ok().filter(|it| ITERATIONS.contains(it));
    count.ok_or_else(|| format!("expected {} to {}", ITERATIONS.start(), ITERATIONS.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        for file in [
            &b"p\xc3\xa4"[..],
            b"\xef\xbb\xbfp\xc3\xa4\r\nmore",
            b"p\xc3\xa4\r",
            b"\xff\xfep\0\xe4\0\r\0\n\0",
        ] {
            assert_eq!(first_line(file).expect("text"), "pä", "{file:?}");
        }
        for file in [&b"p\xe4\n"[..], b"p\0q\0\n\0", b"\xff\xfe\0\0p\0\0\0"] {
            let refusal = first_line(file).expect_err("Latin-1, UTF-16 without a mark, UTF-32");
            assert!(refusal.to_string().contains("UTF-8"), "{refusal}");
        }
    }
}
