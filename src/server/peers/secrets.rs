//! The peer secret, and `peer.secret.stage`, which gives a running cluster its first one.
//!
//! That is a rotation whose old secret is the empty one, which nodes without a secret prove. Nodes
//! at neighbouring stages accept each other, so each stage is one rolling restart.

use thalweg_access::jaas::has_placeholder;
use thalweg_admin::BrokerConfig;
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_shard::{ClusterConfig, Peer};

use super::are_on_loopback;

const STAGE: &str = "peer.secret.stage";
/// A secret under 16 bytes gets a warning. A process that connects to the peer port can get an HMAC
/// of the secret, and test guesses against it offline.
const SECRET_BYTES_MIN: usize = 16;

/// The shared secrets with which the nodes of a cluster authenticate each other.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// The secret that this node authenticates with.
    pub own: Vec<u8>,
    /// A second accepted secret, which allows rotation by a rolling restart.
    pub other: Option<Vec<u8>>,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets")
    }
}

impl Secrets {
    /// Parses a secret file: two lines of text are two secrets, anything else is one. A byte-order
    /// mark stays part of the first, as nodes of earlier releases expect it; the handshake ignores
    /// it.
    pub(super) fn of(file: &[u8]) -> Self {
        let whole = file.trim_ascii();
        let lines = whole.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let is_text = |line: &[u8]| line.iter().all(|byte| matches!(byte, b' '..=b'~'));
        let is_marked_text = |line| is_text(without_byte_order_mark(line));
        match lines.collect::<Vec<_>>()[..] {
            [primary, other] if is_marked_text(primary) && is_text(other) => Self {
                own: primary.to_vec(),
                other: Some(other.to_vec()),
            },
            _ => Self {
                own: whole.to_vec(),
                other: None,
            },
        }
    }

    /// Returns what a node with this secret file proves and accepts at its configured stage.
    pub fn at_stage(self, broker: &BrokerConfig) -> Result<Self, String> {
        let (proven, accepted) = match broker.security.get_or_default(STAGE) {
            None | Some("require") => return Ok(self),
            Some(_) if self.own.is_empty() || self.other.is_some() => {
                return Err(format!("{STAGE} needs a peer.secret.file with one secret"));
            }
            Some("accept") => (Vec::new(), self.own),
            Some(_) => (self.own, Vec::new()),
        };
        Ok(Self {
            own: proven,
            other: Some(accepted),
        })
    }

    /// Returns whether a node without a secret is accepted.
    pub fn accepts_none(&self) -> bool {
        self.own.is_empty() || self.other.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns whether the file is a template that was not filled in. A placeholder beside a real
    /// secret gets only a warning, so that a cluster which runs with one can rotate.
    fn has_only_placeholders(&self) -> bool {
        is_placeholder(&self.own) && self.other.as_deref().is_none_or(is_placeholder)
    }

    /// Returns a warning if there is a secret, but it does not protect the peer port.
    pub fn warning(&self) -> Option<&'static str> {
        let is_short = |secret: &Vec<u8>| (1..SECRET_BYTES_MIN).contains(&secret.len());
        if self.other.is_some() && self.accepts_none() {
            Some(
                "peer.secret.stage is not `require`: any process that reaches the peer port can \
                 still act as a node, and read or change all data; continue with the next stage",
            )
        } else if is_short(&self.own) || self.other.as_ref().is_some_and(is_short) {
            Some(
                "a secret in peer.secret.file has fewer than 16 bytes, so whoever reaches the peer \
                 port may guess it; rotate to one from `openssl rand -hex 32`",
            )
        } else if is_placeholder(&self.own) || self.other.as_deref().is_some_and(is_placeholder) {
            Some(
                "a secret in peer.secret.file has a ${...}, which is not replaced, so whoever \
                 knows the template can act as a node; finish the rotation to the other secret",
            )
        } else {
            None
        }
    }
}

fn is_placeholder(secret: &[u8]) -> bool {
    str::from_utf8(secret).is_ok_and(has_placeholder)
}

/// Reads the secret file. Without a file, returns an empty secret if all peers are on loopback.
pub fn secrets(file: Option<&str>, peers: &[Peer]) -> Result<Secrets, String> {
    if let Some(file) = file {
        let read = thalweg_files::read_bytes(file.as_ref(), SETTINGS_BYTES_MAX);
        let secret = read.map_err(|error| format!("peer.secret.file {error}"))?;
        let secrets = Secrets::of(&secret);
        return if without_byte_order_mark(&secrets.own).is_empty() {
            Err(format!("peer.secret.file {file} is empty"))
        } else if secrets.has_only_placeholders() {
            Err(format!(
                "peer.secret.file {file}: a ${{...}} is not replaced in this file; write the \
                 secret itself. If the cluster already runs with this text, add a new secret as \
                 the second line, and rotate to it"
            ))
        } else {
            Ok(secrets)
        };
    }
    if are_on_loopback(peers) {
        Ok(Secrets::default())
    } else {
        Err(
            "nodes on several machines need a secret, the same on all, or anyone could write to \
             them: --peer-secret-file FILE, or peer.secret.file in a configuration file"
                .to_owned(),
        )
    }
}

fn without_byte_order_mark(secret: &[u8]) -> &[u8] {
    let unmarked = secret.strip_prefix(ClusterConfig::BYTE_ORDER_MARK);
    unmarked.unwrap_or(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"sixteen letters!";

    fn at(stage: &str, file: &[u8]) -> Result<Secrets, String> {
        let mut broker = BrokerConfig::default();
        crate::config_file::set(&mut broker, STAGE, stage)?;
        Secrets::of(file).at_stage(&broker)
    }

    #[test]
    fn only_nodes_at_neighbouring_stages_accept_each_other() {
        let mut stages = vec![Secrets::default()];
        stages.extend(["accept", "send", "require"].map(|it| at(it, SECRET).expect(it)));
        let accepts = |one: &Secrets, other: &Secrets| {
            one.own == other.own || one.other.as_ref() == Some(&other.own)
        };

        for (first, one) in stages.iter().enumerate() {
            for (second, other) in stages.iter().enumerate() {
                let is_linked = accepts(one, other) && accepts(other, one);
                assert_eq!(is_linked, first.abs_diff(second) <= 1, "{first} {second}");
            }
        }
        assert!(at("accept", b"").is_err() && at("send", b"one\ntwo").is_err());
    }

    #[test]
    fn a_placeholder_is_accepted_only_during_a_rotation_to_a_real_secret() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("secret");
        let read = |content: &str| {
            std::fs::write(&path, content).expect("a file");
            let secrets = crate::peers::secrets(path.to_str(), &[]);
            secrets.map(|it| it.warning())
        };
        let (template, real) = ("prod-${hunter2}-secret", "sixteen letters!");

        for content in [template.to_owned(), format!("{template}\n{template}")] {
            let refusal = read(&content).expect_err("a template");
            assert!(refusal.contains("${...}") && !refusal.contains("hunter2"));
        }
        for content in [format!("{template}\n{real}"), format!("{real}\n{template}")] {
            let warning = read(&content).expect("a rotation");
            assert!(warning.is_some_and(|it| it.contains("${...}")));
        }
    }

    #[test]
    fn an_unfinished_stage_and_a_short_secret_get_a_warning() {
        let warning = |stage: &str, file: &[u8]| at(stage, file).expect(stage).warning();

        assert!(warning("accept", SECRET).is_some() && warning("send", SECRET).is_some());
        assert!(warning("require", b"x").is_some_and(|it| it.contains("16 bytes")));
        assert_eq!(warning("require", SECRET).or(warning("require", b"")), None);
    }
}
