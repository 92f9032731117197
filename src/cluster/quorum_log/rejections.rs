//! Delivers a rejection to its proposer, once the changes that it depends on are applied.

use super::{Command, In, Origin, Out, QuorumLog, Refused, Settlement, Verdict};
use crate::decide::Refusal;
use crate::placement::SETS_MISSING;

impl QuorumLog {
    /// Rejects a command on the controller, unless it only lacks replica sets. Its proposer creates
    /// those, but they may have been deleted as unused since, or their nodes cordoned.
    pub(super) fn on_refusal(&mut self, origin: Origin, command: &Command, refusal: &Refusal) {
        let Some(metadata) = &self.speculative else {
            return;
        };
        let version = metadata.version();
        let lacks_sets = *refusal == SETS_MISSING;
        let Some(sets) = lacks_sets.then(|| metadata.missing_sets(command)).flatten() else {
            return self.reject(origin, Verdict::Invalid);
        };
        self.propose_as_controller(&sets);
        if self.proposed().is_some_and(|it| it.version() > version) {
            self.decide(origin, command);
        } else {
            // Leadership is being transferred. The command replaces the deferred creation of the
            // sets, which it causes again.
            self.deferred.pop();
            self.deferred.push((origin, command.clone()));
        }
    }

    /// Handles a rejection without its kind. Returns `None` if it is malformed.
    pub(super) fn on_rejection(&mut self, verdict: Verdict, mut bytes: In<'_>) -> Option<()> {
        let (id, version) = (bytes.u64()?, bytes.u64()?);
        self.refused.push(Refused {
            version,
            node: self.local_node,
            id,
            verdict,
        });
        Some(())
    }

    /// Delivers the rejections whose `version` is applied locally.
    pub(super) fn settle_refusals(&mut self) {
        let version = self.applied_log.metadata().version();
        let is_due = |refused: &mut Refused| refused.version <= version;
        for refused in self.refused.extract_if(.., is_due).collect::<Vec<_>>() {
            let Refused { node, id, .. } = refused;
            if node != self.local_node {
                let mut message = Out(vec![refused.verdict as u8]);
                message.u64(id);
                message.u64(refused.version);
                self.outbox.push((node, message.0));
                continue;
            }
            let Some(pending) = self.pending.get_mut(&id) else {
                continue;
            };
            let decided = match refused.verdict {
                Verdict::Invalid => self.applied_log.metadata().decide(&pending.command),
                _ if pending.may_be_hidden(self.seen_since) => Err(Refusal::TimedOut),
                Verdict::Expired => Err(Refusal::NoController),
                Verdict::Superseded => Err(Refusal::Superseded),
            };
            let refusal = match decided {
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
                Err(refusal) if refusal != SETS_MISSING || refused.version == version => refusal,
                Ok(_) | Err(_) => {
                    // The command may have become valid since, so it is resent.
                    pending.sent_in_term = None;
                    continue;
                }
            };
            let token = Some(pending.token);
            let outcome = Err(refusal);
            self.settled.push(Settlement { token, outcome });
            self.pending.remove(&id);
        }
    }
}
