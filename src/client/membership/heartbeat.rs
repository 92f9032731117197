//! Heartbeats of a group member. They use a separate thread and connection, because the consumer
//! can block on slow output or a failed leader for longer than the session timeout.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use crate::member::{GroupMember, MemberStatus};
use crate::{Coordinator, Failure};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// A thread that sends heartbeats until the generation ends or this handle is dropped.
#[derive(Debug)]
pub struct HeartbeatThread {
    /// Receives the member when it must rejoin, or the failure that stopped the heartbeats.
    pub ended: Receiver<Result<GroupMember, Failure>>,
    /// Never sent on; dropping it stops the thread.
    _stop: Sender<()>,
}

impl HeartbeatThread {
    pub fn start(mut coordinator: Coordinator, mut member: GroupMember) -> Self {
        let (stop, stopped) = channel();
        let (end, ended) = channel();
        std::thread::spawn(move || {
            while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let status = member.heartbeat(&mut coordinator);
                if status != Ok(MemberStatus::Member) {
                    // The receiver is gone if the member has already rejoined.
                    let _ = end.send(status.map(|_| member));
                    break;
                }
            }
        });
        Self { ended, _stop: stop }
    }
}
