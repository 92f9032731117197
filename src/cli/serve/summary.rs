//! The summary that `serve` prints once it listens.

use std::io::Write;
use std::net::SocketAddr;

use serde_json::{Value, json};
use thalweg_admin::InForce;
use thalweg_base::address::HostPort;
use thalweg_client::address_of;
use thalweg_cluster::roles::Role;
use thalweg_log::TopicConfig;
use thalweg_server::bind;
use thalweg_server::data_dir::disks;
use thalweg_server::startup::{Startup, display};
use thalweg_shard::{Layout, Listener};

use crate::VERSION;
use crate::arguments::Output;

pub fn format(startup: &Startup<'_>, output: Output) -> String {
    match output {
        Output::Text => to_text(startup),
        Output::Json => to_json(startup).to_string(),
    }
}

fn to_text(startup: &Startup<'_>) -> String {
    let (data_dir, machine, servers) = (startup.data_dir, &startup.machine, &startup.servers);
    let mut rows = Vec::new();
    if !startup.addresses.listeners.is_empty() {
        rows.push(("listens on", bind::shown(&startup.listeners).join(" and ")));
        rows.push(("clients use", advertised(startup).join(" and ")));
    }
    if let Some(cluster) = (startup.cluster.as_ref()).filter(|it| it.role != Role::Combined) {
        let (role, port) = (cluster.role.name(), cluster.port);
        rows.push(("role", format!("{role}; other nodes use port {port}")));
    }
    let path = display(&data_dir.path);
    let state = if data_dir.is_new { "new" } else { "found" };
    let (shards, cores) = (data_dir.manifest.shards.len(), machine.cores.len());
    rows.push(("directory", format!("{path} ({state})")));
    rows.push(("shards", format!("{shards} on {cores} cores")));
    let disks = disks::list(data_dir, &startup.settings.directories);
    if disks.len() > 1 {
        rows.extend(disks.iter().map(|disk| ("disk", disk.to_string())));
    }
    rows.push(("driver", machine.driver.name().to_owned()));
    rows.push(("durability", durability(startup)));
    rows.extend(startup.security.summary(&startup.settings.listeners));
    let devices = startup.storage.devices.iter();
    rows.extend(devices.map(|device| ("device", device.clone())));
    rows.push(("cache", startup.memory.cache.to_string()));
    rows.extend(startup.store_url().map(|url| ("bucket", url.to_owned())));
    if startup.settings.layout == Layout::Ports {
        let layout = "a port for each shard, which serves all connections to that port";
        rows.push(("layout", layout.to_owned()));
    }
    rows.extend(servers.metrics_url().map(|url| ("metrics", url)));
    rows.extend(servers.console_line().map(|line| ("console", line)));
    rows.extend(startup.notes().into_iter().map(|note| ("note", note)));
    let line = |(label, value)| format!("\n  {label:<13}{value}");
    let lines: String = rows.into_iter().map(line).collect();
    format!("thalweg {VERSION}{lines}")
}

fn to_json(startup: &Startup<'_>) -> Value {
    let ports = startup.addresses.ports;
    let listeners = startup.addresses.listeners.iter().map(|listener| {
        let firsts = (listener.bound.iter()).map(|ip| SocketAddr::new(*ip, listener.port));
        json!({
            "name": listener.name,
            "protocol": startup.security.protocol(&listener.name),
            "listens_on": bind::all(firsts, ports),
            "clients_use": advertised_address(listener),
        })
    });
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "listens_on": bind::all(startup.listeners.addresses().iter().copied(), ports),
        "clients_use": advertised(startup).join(" and "),
        "listeners": listeners.collect::<Vec<_>>(),
        "directory": display(&startup.data_dir.path),
        "disks": disks::list(startup.data_dir, &startup.settings.directories),
        "is_new": startup.data_dir.is_new,
        "shards": startup.data_dir.manifest.shards.len(),
        "cores": startup.machine.cores.len(),
        "driver": startup.machine.driver.name(),
        "durability": durability(startup),
        "devices": startup.storage.devices,
        "cache_bytes": startup.memory.cache.0,
        "bucket": startup.store_url(),
        "metrics": startup.servers.metrics_url(),
        "console": startup.servers.console_url(),
        "console_notes": startup.servers.remarks(),
        "notes": startup.notes(),
    })
}

/// Describes what an acknowledgement guarantees for topics with the default flush configs.
fn durability(startup: &Startup<'_>) -> String {
    let (path, flush) = match startup.storage.buffered {
        true => ("page cache", " and fdatasync"),
        false => ("direct I/O", ", on stable storage"),
    };
    let broker = &startup.settings.broker;
    let defaults = TopicConfig::from_overrides(&InForce::fixed(broker).topic_defaults());
    let is_relaxed = defaults.is_ok_and(|it| it.flush_within(0).is_some());
    let relaxed = ["log.flush.interval.messages", "log.flush.interval.ms"]
        .into_iter()
        .find_map(|key| Some(format!("{key}={}", broker.given(key)?)))
        .filter(|_| is_relaxed);
    match relaxed {
        Some(setting) => format!("{path}, acknowledged before the flush, as {setting} asks"),
        None => format!("{path}{flush} before each acknowledgement"),
    }
}

/// Returns each listener's advertised address, with its name if there are several.
fn advertised(startup: &Startup<'_>) -> Vec<String> {
    let listeners = &startup.addresses.listeners;
    let advertised = listeners.iter().map(|listener| {
        let advertised = advertised_address(listener);
        match listeners.len() {
            1 => advertised,
            _ => format!("{advertised} ({})", listener.name),
        }
    });
    advertised.collect()
}

fn advertised_address(listener: &Listener) -> String {
    let (host, port) = match &listener.advertised {
        Some(advertised) => (advertised.host.to_string(), advertised.port),
        None => (listener.at.host.clone(), listener.port),
    };
    let shown = HostPort { host, port };
    match shown.concrete_host() {
        Some(host) => address_of(&host, port),
        None => format!("the address that they reached:{port}"),
    }
}

/// Prints a line after what has been logged so far. It ignores errors: if the parent has exited,
/// the broker must still clean up.
pub fn print_line(line: &str) {
    thalweg_runtime::log_queue::flush();
    let _ = writeln!(std::io::stdout(), "{line}");
}
