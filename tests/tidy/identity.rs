//! A client's identity is an argument. Only the `compat` modules may use the process-wide one,
//! which released functions need. The mirror has no client of its own either.

use super::check;
use super::source::{has_word, is_test_file, rust_files};

/// The crates that can open a client's connection.
const CRATES: &str = "src/client src/load src/console src/server src/cli loadgen/src";
/// What sets or uses the process-wide identity, or could hold another implicit one.
const IMPLICIT: &str = "compat:: .install() ClientSecurity::install ClientSecurity::installed \
    Connection::open Client::connect Client::connect_advertised Client::awaited Cluster::connect \
    Coordinator::connect Coordinator::of_transactions .is_served( thread_local! \
    thalweg_load::run run_with_scope Admin::connect Admin::connect_within \
    client::remember_host_name";

fn is_implicit(line: &str) -> bool {
    // A re-export only keeps a released path.
    !line.starts_with("pub use ") && IMPLICIT.split_whitespace().any(|it| has_word(line, it))
}

#[test]
fn only_compat_modules_use_the_process_wide_identity() {
    let mut violations = Vec::new();
    for source in CRATES.split(' ').flat_map(rust_files) {
        if source.path.contains("/compat") || is_test_file(&source.path) {
            continue;
        }
        let code = source.code.split("#[cfg(test)]\nmod tests {").next();
        let lines = (1..).zip(code.unwrap_or_default().lines());
        let found = lines.filter(|(_, line)| is_implicit(line));
        violations.extend(found.map(|(number, _)| format!("{}:{number}", source.path)));
    }

    check("an identity that is not a `Connector` argument", violations);
}

#[test]
fn the_mirror_leaves_the_messages_of_the_protocol_to_the_client() {
    let sources = rust_files("src/mirror").into_iter();
    let violations = sources.filter(|it| it.code.contains("thalweg_wire::messages"));

    check(
        "a request outside `client`",
        violations.map(|it| it.path).collect(),
    );
}

#[test]
fn a_call_without_a_connector_counts_as_implicit() {
    assert!(is_implicit("Client::connect(servers)?"));
    assert!(is_implicit("use thalweg_client::compat::installed;"));
    assert!(is_implicit("security.install();"));
    assert!(!is_implicit(
        "Connection::open_with(at, host, config, security)"
    ));
    assert!(!is_implicit("flag_compat::parse()"));
}
