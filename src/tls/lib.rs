//! TLS configuration: certificates, key stores, and the signatures of tokens.
//!
//! Knows: Kafka's `ssl.*` keys, PEM, PKCS12, JKS, X.509, JSON Web Keys.
//! Must not know: sockets, listeners, Kafka's requests, principals.
//! May use: `base`, `files`. Used by: `client`, `console`, `server`, `cli`.
//!
//! rustls verifies certificates and runs the sessions, and every cipher, hash and signature comes
//! from a library. Only the layouts of the key stores are read here, because the libraries for them
//! add about 70 crates to the first build.
//!
//! Start reading at `TlsSettings::server`, then `store::read`.

pub mod authority;
pub mod jwt;

mod asn1;
mod certificate;
mod error;
mod identity;
mod marked_as_ca;
mod peer;
mod sessions;
mod settings;
mod signatures;
mod store;
mod subject;
mod trust;

#[cfg(test)]
mod tests;

pub use rustls;

pub use certificate::CertificateInfo;
pub use error::{TlsError, explain};
pub use peer::peer_link;
pub use sessions::{ClientAuth, ServerTls};
pub use settings::TlsSettings;
pub use subject::subject_name;

use ring::rand::{SecureRandom, SystemRandom};
use thalweg_base::WallMs;

/// Returns `N` bytes from the system's randomness.
///
/// # Panics
/// If the kernel has no source of randomness. Nothing can be secured then.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("the system has a source of randomness");
    bytes
}

/// Returns the time of the wall clock, at which certificates must be valid.
pub fn wall_time() -> WallMs {
    WallMs(jiff::Timestamp::now().as_millisecond())
}
