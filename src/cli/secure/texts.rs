//! The content of the configuration files, and the instructions that the commands print.

use std::path::{Path, PathBuf};

use super::nodes::Node;
use super::{
    ADMINISTRATOR, BROKER_CONFIG, CA_CERTIFICATE, CA_KEY, INITIAL_USERS, JAVA_CLIENT, KEY_STORE,
    LIBRDKAFKA_CLIENT, NodeFlags, PEER_SECRET,
};
use crate::program;
use thalweg_base::address::HostPort;
use thalweg_client::address_of;
use thalweg_server::peers::VOTERS;

/// Returns where the node's files will be when its broker runs. `here` is where they are now.
pub fn installed(node: &Node, nodes: &[Node], flags: &NodeFlags, here: &Path) -> PathBuf {
    match &flags.install_dir {
        Some(path) => PathBuf::from(for_node(path, node, nodes)),
        None => here.to_owned(),
    }
}

/// Returns a node's configuration, which `listed_peers` or `joining_peer` completes.
pub fn broker(node: &Node, nodes: &[Node], flags: &NodeFlags, installed: &Path) -> String {
    let file = |name| escape(&installed.join(name).to_string_lossy());
    let advertised = node.address(node.port);
    let listener = match (node.is_loopback(), node.host.contains(':')) {
        (true, _) => advertised.clone(),
        (false, true) => format!("[::]:{}", node.port),
        (false, false) => format!(":{}", node.port),
    };
    format!(
        "# Written by 'thalweg secure init'. Other broker configs may be added.\n\
         node.id={id}\n\
         log.dirs={data_dir}\n\
         \n\
         # Clients\n\
         listeners=SASL_SSL://{listener}\n\
         advertised.listeners=SASL_SSL://{advertised}\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={key_store}\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN\n\
         sasl.initial.users.file={users}\n\
         \n\
         # Everything that no ACL allows is denied, except to the super users.\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:{ADMINISTRATOR}\n\
         audit.log.file={audit_log}\n\
         \n\
         # Links between nodes are authenticated and encrypted with this secret.\n\
         peer.secret.file={secret}\n",
        id = node.id,
        data_dir = escape(&for_node(&flags.data_dir, node, nodes)),
        key_store = file(KEY_STORE),
        users = file(INITIAL_USERS),
        audit_log = escape(&for_node(&flags.audit_log, node, nodes)),
        secret = file(PEER_SECRET),
    )
}

/// Returns the list of nodes, or nothing for a single node.
pub fn listed_peers(nodes: &[Node]) -> String {
    match nodes {
        [_] => String::new(),
        _ => voters(nodes) + "\n",
    }
}

/// Returns the keys of a node that joins a running cluster through `seed`.
pub fn joining_peer(node: &Node, seed: &HostPort) -> String {
    format!(
        "peer.address={}\npeer.join={}\n",
        node.address(node.peer_port),
        escape(&address_of(&seed.host, seed.port))
    )
}

/// Returns the file for Java. It contains the CA, so that it works from any place.
pub fn java_client(nodes: &[Node], password: &str, ca: &str) -> String {
    format!(
        "# For thalweg --command-config, Kafka's tools and Java clients.\n\
         bootstrap.servers={servers}\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n    \
         username=\"{ADMINISTRATOR}\" password=\"{password}\";\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.certificates={ca}\n",
        servers = servers(nodes),
        ca = ca.trim().replace('\n', " \\\n    "),
    )
}

pub fn librdkafka_client(nodes: &[Node], password: &str, directory: &Path) -> String {
    format!(
        "# For kcat -F, and clients that are built on librdkafka.\n\
         bootstrap.servers={servers}\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={ADMINISTRATOR}\n\
         sasl.password={password}\n\
         ssl.ca.location={ca}\n",
        servers = servers(nodes),
        ca = directory.join(CA_CERTIFICATE).display(),
    )
}

pub fn after_init(nodes: &[Node], flags: &NodeFlags, directory: &Path) -> String {
    let file = |name| quote(&directory.join(name));
    let starts = nodes.iter().map(|it| start(it, nodes, flags, directory));
    format!(
        "Wrote {root}. The password of the user {ADMINISTRATOR} is in {JAVA_CLIENT}.\n\
         Give {CA_CERTIFICATE} to clients. Keep {CA_KEY} private: only 'secure renew' and \
         'secure add' need it.\n\
         \n\
         Start each node:\n\
         {starts}\n\
         Then:\n  \
         export THALWEG_BOOTSTRAP_SERVER={servers}\n  \
         export THALWEG_COMMAND_CONFIG={java}\n  \
         {program} cluster status --wait\n  \
         {program} user add alice\n  \
         kcat -F {librdkafka} -L",
        root = directory.display(),
        starts = starts.collect::<String>(),
        servers = crate::shell_word(&servers(nodes)),
        java = file(JAVA_CLIENT),
        program = program(),
        librdkafka = file(LIBRDKAFKA_CLIENT),
    )
}

pub fn after_add(node: &Node, nodes: &[Node], flags: &NodeFlags, directory: &Path) -> String {
    format!(
        "Wrote {path}.\n\
         \n\
         Set this in the {BROKER_CONFIG} of each other node, and restart them one by one:\n  \
         {voters}\n\
         \n\
         'cluster status' reports the new node as missing meanwhile. Then start it:\n\
         {start}",
        path = directory.join(node.name()).display(),
        voters = voters(nodes),
        start = start(node, nodes, flags, directory).trim_end(),
    )
}

pub fn after_join(node: &Node, nodes: &[Node], flags: &NodeFlags, directory: &Path) -> String {
    let restart = match nodes {
        [first, _] => format!(
            "A single node has no peer port. So set this in the {BROKER_CONFIG} of {}, and \
             restart it:\n  peer.address={}\n\n",
            first.name(),
            first.address(first.peer_port)
        ),
        _ => String::new(),
    };
    format!(
        "Wrote {path}.\n\
         \n\
         {restart}\
         Start the new node:\n\
         {start}",
        path = directory.join(node.name()).display(),
        start = start(node, nodes, flags, directory).trim_end(),
    )
}

/// Returns the instructions that install and start one node.
fn start(node: &Node, nodes: &[Node], flags: &NodeFlags, directory: &Path) -> String {
    let here = directory.join(node.name());
    let serve = |path: &Path| {
        let config = quote(&path.join(BROKER_CONFIG));
        format!("  {} serve --config {config}\n", program())
    };
    if node.is_loopback() && flags.install_dir.is_none() {
        return serve(&here);
    }
    let absolute = here.canonicalize().unwrap_or_else(|_| here.clone());
    let there = installed(node, nodes, flags, &absolute);
    format!(
        "  # On {}, with the files of {} in {}, owned by the broker's user:\n{}",
        node.host,
        here.display(),
        there.display(),
        serve(&there)
    )
}

fn servers(nodes: &[Node]) -> String {
    let addresses: Vec<_> = nodes.iter().map(|it| it.address(it.port)).collect();
    addresses.join(",")
}

fn voters(nodes: &[Node]) -> String {
    let voter = |node: &Node| format!("{}@{}", node.id, node.address(node.peer_port));
    let voters: Vec<_> = nodes.iter().map(voter).collect();
    format!("{VOTERS}={}", voters.join(","))
}

/// Appends the node's id to a path if another node has the same machine.
fn for_node(path: &str, node: &Node, nodes: &[Node]) -> String {
    match (node.colocated(nodes).next(), path.strip_suffix(".log")) {
        (None, _) => path.to_owned(),
        (Some(_), Some(stem)) => format!("{stem}-{}.log", node.id),
        (Some(_), None) => format!("{}-{}", path.trim_end_matches('/'), node.id),
    }
}

/// Escapes a value of a properties file.
fn escape(value: &str) -> String {
    let value = value.replace('\\', "\\\\");
    value.replace('\n', "\\n").replace('\r', "\\r")
}

/// Quotes a path for the shell, if it needs that.
fn quote(path: &Path) -> String {
    crate::shell_word(&path.to_string_lossy())
}
