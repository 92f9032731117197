//! Access control: who a client is, what it may do, and at what rate.
//!
//! Knows: principals, SASL mechanisms, JAAS text, ACLs, client quotas, audit events.
//! Must not know: connections, Kafka's requests, TLS, files, clocks.
//! May use: `base`. Used by: `cluster`, `shard`, `client`, `console`, `server`, `cli`.
//!
//! `state` is the part of the cluster metadata that holds users, ACLs and quotas. `sasl` runs a
//! login against it, `acl` decides requests, and `quota` computes throttle times.
//!
//! Start reading at `acl::Acls::decide`, then `sasl::Exchange`.

pub mod acl;
pub mod audit;
pub mod jaas;
pub mod mapping;
pub mod memory;
pub mod principal;
pub mod quota;
pub mod sasl;
pub mod secret;
pub mod state;

pub use principal::Principal;
pub use secret::{Secret, SecureRandom};
pub use state::{AccessChange, AccessCommand, AccessRefusal, AccessState};
