//! The peers that this node is waiting for, and when to log them.

use crate::Peers;
use thalweg_base::{LogThrottle, Now, Span, Ticks};
use thalweg_wire::awaited::Awaited;

/// The startup time after which missing peers are logged, and again every `LOG_INTERVAL`.
const STARTUP_GRACE: Span = Span::seconds(3);
const LOG_INTERVAL: Span = Span::seconds(60);

/// The throttle for log lines about missing peers at startup.
#[derive(Debug, Default)]
pub struct StartupWaitLog {
    since: Option<Ticks>,
    throttle: LogThrottle,
    missing: Vec<u16>,
}

impl StartupWaitLog {
    /// Returns whether to log that these peers are missing.
    pub fn should_log(&mut self, missing: &[Awaited], now: Ticks) -> bool {
        let since = *self.since.get_or_insert(now);
        let missing: Vec<u16> = missing.iter().map(|one| one.node).collect();
        if now.since(since) < STARTUP_GRACE {
            return false;
        }
        if self.missing != missing {
            self.missing = missing;
            self.throttle = LogThrottle::default();
        }
        self.throttle.allow(now, LOG_INTERVAL)
    }
}

impl Peers {
    /// Returns the peers to which this shard has no link.
    pub fn awaited(&self, now: Now) -> Vec<Awaited> {
        let missing = self.contacts().filter_map(|(node, contact)| {
            let peer = self.peer(node)?;
            let silence = now.ticks.since(contact.last_received).0 / 1_000_000;
            let address = if peer.host.contains(':') {
                format!("[{}]:{}", peer.host, peer.port)
            } else {
                format!("{}:{}", peer.host, peer.port)
            };
            contact.link.is_none().then(|| Awaited {
                node: peer.node.0,
                address,
                since_ms: now.wall.0 - silence as i64,
            })
        });
        missing.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_start_is_explained_once_a_minute_and_when_others_are_missing() {
        let mut waiting = StartupWaitLog::default();
        let missing = |nodes: &[u16]| {
            let one = |node: &u16| Awaited {
                node: *node,
                address: "b:9192".to_owned(),
                since_ms: 0,
            };
            nodes.iter().map(one).collect::<Vec<_>>()
        };
        let mut at = |seconds, nodes: &[u16]| {
            let now = Ticks(5) + Span::seconds(seconds);
            waiting.should_log(&missing(nodes), now)
        };

        assert!(!at(0, &[2, 3]));
        assert!(!at(2, &[2, 3]));
        assert!(at(3, &[2, 3]));
        assert!(!at(4, &[2, 3]));
        assert!(at(5, &[3]));
        assert!(!at(64, &[3]));
        assert!(at(65, &[3]));
    }
}
