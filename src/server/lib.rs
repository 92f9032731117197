//! Server: all that a broker process does outside its shards, from settings to running cores.
//!
//! Knows: configuration files, the data directory, the machine, ports, peers, certificates, the log
//! and the audit log.
//! Must not know: any flags but those of `serve`, how a result is printed, shard internals.
//! May use: `base`, `wire`, `access`, `files`, `tls`, `runtime`, `glommio`, `journal`, `log`,
//! `cluster`, `admin`, `shard`, `store`, `client`, `schema`, `console`. Used by: `cli`.
//!
//! Each module uses only those that are listed before it. Start reading at `startup::run`.

pub mod logs;
pub mod sockets;
pub mod values;

pub mod config_file;

pub mod data_dir;
pub mod machine;
pub mod peers;
pub mod settings;

pub mod bind;
pub mod security;

pub mod http;
pub mod startup;

pub mod doctor;
pub mod offline;

pub use thalweg_shard::run;
