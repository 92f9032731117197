//! `thalweg user`: adds, lists and removes users, which are SCRAM credentials (KIP-554).

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::PathBuf;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use super::arguments::{Broker, Output};
use super::client::{Client, check, shown, text};
use super::console::caller;
use super::table::Table;
use super::{Failure, hint, paths, print_line};
use thalweg_access::Secret;
use thalweg_access::jaas::has_placeholder;
use thalweg_access::sasl::{BOTH_MECHANISMS_TAG, ITERATIONS, Mechanism, ScramMechanism};
use thalweg_runtime::read_hidden_line;
use thalweg_tls::random_bytes;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use thalweg_wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use thalweg_wire::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};

/// The longest password, so that a wrong file or an endless input is not read to its end.
pub(super) const PASSWORD_BYTES_MAX: usize = 1_024;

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
pub fn run(command: &User) -> Result<u8, Failure> {
    match command {
        User::Add(options) => add(options),
        User::List { broker } => list(broker),
        User::Remove { name, broker } => remove(name, broker),
    }
    .map(|()| 0)
}

fn add(options: &AddUser) -> Result<(), Failure> {
    let (name, broker) = (&options.name, &options.broker);
    check_name(name)?;
    // Connect first, so that an unreachable broker is reported before the password prompt.
    let mut client = Client::connect(&broker.bootstrap_server)?;
    let password = password(options)?;
    if !client.is_open() {
        client = Client::connect(&broker.bootstrap_server)?;
    }
    let (only, iterations) = (options.mechanism, options.iterations);
    let names = set_password(&mut client, name, &password, only, iterations)?;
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

/// Refuses the prefix that `thalweg acl` reads as the type of the principal.
pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    if let Some(bare) = name.strip_prefix("User:") {
        let message = format!("leave out the prefix `User:`, as in {}", shown(bare));
        return Err(Failure::usage(message));
    }
    Ok(())
}

/// Sets a user's password for both mechanisms, or `only` one. Returns the mechanisms' names.
pub(super) fn set_password(
    client: &mut Client,
    name: &str,
    password: &Secret,
    only: Option<ScramMechanism>,
    iterations: u32,
) -> Result<Vec<&'static str>, Failure> {
    let mut mechanisms = own_mechanism_last().to_vec();
    mechanisms.retain(|it| only.is_none_or(|wanted| wanted == *it));
    for mechanism in &mechanisms {
        let salt = random_bytes::<32>();
        let salted = mechanism.salted_password(password, &salt, iterations);
        let mut upsertion = ScramCredentialUpsertion::default()
            .with_name(text(name))
            .with_mechanism(mechanism.code())
            .with_iterations(iterations as i32)
            .with_salt(Bytes::copy_from_slice(&salt))
            .with_salted_password(salted.into());
        let tag = only.is_none().then(|| (BOTH_MECHANISMS_TAG, Bytes::new()));
        upsertion.unknown_tagged_fields.extend(tag);
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        alter(client, &request, name)?;
    }
    mechanisms.sort_unstable();
    let names = mechanisms.iter().map(|it| Mechanism::Scram(*it).name());
    Ok(names.collect())
}

/// Returns all users by name, each with its credentials by mechanism.
pub(super) fn describe(
    broker: &Broker,
) -> Result<Vec<DescribeUserScramCredentialsResult>, Failure> {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    let (_, mut reply) = Client::connect(&broker.bootstrap_server)?.call(&request)?;
    let message = reply.error_message.as_deref();
    check(reply.error_code, message, "the users")?;
    (reply.results).sort_by(|left, right| left.user.cmp(&right.user));
    for user in &mut reply.results {
        let name = shown(&user.user);
        check(user.error_code, user.error_message.as_deref(), &name)?;
        user.credential_infos.sort_by_key(|it| it.mechanism);
    }
    Ok(reply.results)
}

pub(super) fn mechanism_name(credential: &CredentialInfo) -> &'static str {
    let known = ScramMechanism::of_code(credential.mechanism);
    known.map_or("unknown", |it| Mechanism::Scram(it).name())
}

fn list(broker: &Broker) -> Result<(), Failure> {
    let mut table = Table::new(&["user", "mechanisms"]);
    let mut users = Vec::new();
    for user in describe(broker)? {
        let name = shown(&user.user);
        let all = || user.credential_infos.iter();
        let names: Vec<&str> = all().map(mechanism_name).collect();
        table.row(vec![name.into_owned(), names.join(", ")]);
        let credentials =
            all().map(|it| json!({"mechanism": mechanism_name(it), "iterations": it.iterations}));
        let credentials: Vec<_> = credentials.collect();
        users.push(json!({"user": user.user.as_str(), "credentials": credentials}));
    }
    match broker.output {
        Output::Text => print_line(table),
        Output::Json => print_line(json!(users)),
    }
}

fn remove(name: &str, broker: &Broker) -> Result<(), Failure> {
    delete(name, broker)?;
    let user = shown(name);
    match broker.output {
        Output::Text => print_line(format_args!("Removed user {user}."))?,
        Output::Json => print_line(json!({"removed": name}))?,
    }
    hint(&format!(
        "Its ACLs remain: thalweg acl revoke --user {user} --all"
    ));
    Ok(())
}

/// Deletes all credentials of a user other than the caller.
pub(super) fn delete(name: &str, broker: &Broker) -> Result<(), Failure> {
    // The caller may be the only super user, whose removal would lock out all administration.
    if caller::security().user() == Some(name) {
        return Err(Failure::usage(format!(
            "this command logs in as {}; remove that user as another administrator",
            shown(name)
        )));
    }
    let mut client = Client::connect(&broker.bootstrap_server)?;
    let mut has_existed = false;
    for mechanism in ScramMechanism::ALL {
        let deletion = ScramCredentialDeletion::default()
            .with_name(text(name))
            .with_mechanism(mechanism.code());
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        has_existed |= alter(&mut client, &request, name)?;
    }
    let user = shown(name);
    if !has_existed {
        return Err(Failure::failed(format!(
            "there is no user {user}; `thalweg user list` shows the existing users"
        )));
    }
    Ok(())
}

/// Returns both mechanisms, that of this command's login last: when users change themselves, the
/// broker may close the connection once that credential has changed.
fn own_mechanism_last() -> [ScramMechanism; 2] {
    let in_use = caller::security().mechanism();
    let mut all = ScramMechanism::ALL;
    all.sort_by_key(|it| Some(Mechanism::Scram(*it)) == in_use);
    all
}

/// Changes one credential; Kafka refuses two of a user in one request. Returns false if a
/// credential to delete does not exist.
fn alter(
    client: &mut Client,
    request: &AlterUserScramCredentialsRequest,
    name: &str,
) -> Result<bool, Failure> {
    let what = format!("user {}", shown(name));
    let (_, reply) = client.call(request)?;
    for result in &reply.results {
        if result.error_code == ErrorCode::ResourceNotFound.code() {
            return Ok(false);
        }
        check(result.error_code, result.error_message.as_deref(), &what)?;
    }
    Ok(true)
}

fn password(options: &AddUser) -> Result<Secret, Failure> {
    if options.generate_password {
        let random = random_bytes::<24>();
        return Ok(Secret::new(BASE64_URL_SAFE_NO_PAD.encode(random)));
    }
    let (source, read) = match &options.password_file {
        Some(file) => {
            let read = File::open(file).and_then(first_line);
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
    BufReader::new(from.take(2 * PASSWORD_BYTES_MAX as u64)).read_line(&mut line)?;
    let line = line.trim_start_matches('\u{feff}');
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
