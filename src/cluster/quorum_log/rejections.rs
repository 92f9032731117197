//! Delivers a rejection to its proposer, once the changes that it depends on are applied.

use super::{Origin, Out, QuorumLog, REFUSED, Refused, Settlement};
use crate::decide::Refusal;

impl QuorumLog {
    /// Delivers the rejections whose `version` is applied locally.
    pub(super) fn settle_refusals(&mut self) {
        let version = self.applied_log.metadata().version();
        let is_due = |refused: &mut Refused| refused.version <= version;
        for refused in self.refused.extract_if(.., is_due).collect::<Vec<_>>() {
            let Origin { node, id } = refused.origin;
            if node != self.local_node {
                let mut message = Out(vec![REFUSED]);
                message.u64(id);
                message.u64(refused.version);
                self.outbox.push((node, message.0));
                continue;
            }
            let Some(pending) = self.pending.get_mut(&id) else {
                continue;
            };
            let refusal = match self.applied_log.metadata().decide(&pending.command) {
                // The controller rejected the command in this same state, so a retry would fail
                // too.
                Ok(_)
                    if refused.version == version
                        && pending.sent_in_term == Some(self.quorum.term()) =>
                {
                    let why =
                        "the controller runs another version, which does not know this change";
                    Refusal::NotPossible { why: why.into() }
                }
                Ok(_) => {
                    // The command has become valid since, so it is resent.
                    pending.sent_in_term = None;
                    continue;
                }
                Err(refusal) => refusal,
            };
            let token = Some(pending.token);
            let outcome = Err(refusal);
            self.settled.push(Settlement { token, outcome });
            self.pending.remove(&id);
        }
    }
}
