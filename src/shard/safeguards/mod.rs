//! An absent key never opens or deletes: refuses a start that omits what protects or keeps data.
//!
//! Knows: the broker's static configuration, and the safeguards in the metadata.
//! Must not know: clients, requests, partitions.
//! May use: `config`, `metadata`, `api`, `machine`.
//!
//! Each broker notes its safeguards in the metadata: logins, TLS, the authorizer, and every
//! retention above its default. A later start must have each of them, or set its key to give it up.
//! A new broker must have those of the others. For example, a broker with ACLs that is started with
//! only `--data-dir` exits, and runs without them after `--override authorizer.class.name=`.
//!
//! Shard 0 checks up to three times, always before a client can connect:
//!
//! 1. At once, against the stored metadata, which needs no quorum.
//! 2. Before the node registers, against the current metadata. Its disk may be empty or old.
//! 3. Before a new broker listens. In a new cluster, it may have registered before the others.

mod rules;

use crate::api::calls::Proposer;
use crate::config::ShardConfig;
use crate::machine::{Exiting, Shard};
use crate::metadata::controller::Controller;
use rules::{Start, broker_name, offsets_retention_of_others};
use thalweg_base::is_planted;
use thalweg_cluster::roles::Role;
use thalweg_cluster::{Command, Metadata, MetadataVersion, QuorumLog, Safeguards};
use thalweg_log::Overrides;

/// The state of shard 0.
#[derive(Debug, Default)]
pub struct SafeguardState {
    /// Whether this broker had never served clients in the cluster when it started.
    is_new: bool,
    /// Whether a `Command::NoteSafeguards` awaits its outcome.
    pub is_noting: bool,
}

impl ShardConfig {
    fn start(&self) -> Start<'_> {
        let listeners = self.addresses.listeners.iter();
        Start {
            node: self.node,
            broker: &self.broker,
            security: &self.security,
            listeners: listeners.map(|it| it.name.as_str()).collect(),
            has_peer_port: self.cluster.is_some(),
        }
    }

    /// Returns `BrokerConfig::last_safeguards` for the next start.
    pub fn safeguards_to_store(&self) -> Overrides {
        self.start().values_with_former()
    }
}

impl Shard {
    /// Returns `None` for a separate controller, which serves no client and has no records.
    fn start_to_check(&self) -> Option<Start<'_>> {
        (self.view().role() != Role::Controller).then(|| self.config.start())
    }

    /// Returns the metadata of the quorum, which a node has before it has registered.
    fn newest_metadata(&self) -> Option<&Metadata> {
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        quorum.map(QuorumLog::metadata).or(self.metadata.image())
    }

    /// Ends the process if its configuration omits a safeguard.
    pub(crate) fn check_safeguards(&mut self) -> Result<(), Exiting> {
        let (Some(start), Some(metadata)) = (self.start_to_check(), self.newest_metadata()) else {
            return Ok(());
        };
        match start.check(metadata, self.safeguards.is_new) {
            Err(refusal) if !is_planted("an absent key is accepted") => {
                thalweg_base::error!("{refusal}");
                Err(self.refuse_start())
            }
            _ => Ok(()),
        }
    }

    /// Waits for the current metadata, with a command that changes nothing. The outcome of a
    /// command arrives only when this node has applied all that the controller had decided before.
    pub(crate) fn await_current_metadata(&mut self) {
        let nothing = Command::DeleteSets { sets: Vec::new() };
        self.propose(vec![nothing], Proposer::CurrentMetadata);
    }

    /// Registers this node in its cluster, unless it omits a safeguard.
    pub(crate) fn on_current_metadata(&mut self) {
        let known = self.start_to_check().zip(self.newest_metadata());
        self.safeguards.is_new = known.is_some_and(|(start, metadata)| start.is_new(metadata));
        if self.check_safeguards().is_ok() {
            // The note comes first, so that other new brokers never see this one registered
            // without its safeguards.
            self.note_safeguards();
            self.register_in_cluster();
        }
    }

    /// Proposes this broker's safeguards if the metadata has others. The start must be accepted.
    pub(crate) fn note_safeguards(&mut self) {
        let (Some(start), Some(metadata)) = (self.start_to_check(), self.newest_metadata()) else {
            return;
        };
        let present = Safeguards {
            values: start.values(),
            is_new: self.safeguards.is_new && !self.lifecycle.has_started,
        };
        let former = start.former(metadata);
        let is_noted = match metadata.safeguards().get(&start.node) {
            Some(noted) => *noted == present,
            None => present == Safeguards::default() && former.is_empty(),
        };
        if is_noted || self.safeguards.is_noting || !self.may_note_safeguards(metadata) {
            return;
        }
        for key in former.keys().filter(|it| !present.values.contains_key(*it)) {
            thalweg_base::info!("{} is no longer required at a start", broker_name(key));
        }
        let command = Command::NoteSafeguards(start.node, present);
        self.safeguards.is_noting = true;
        self.propose(vec![command], Proposer::Safeguards);
    }

    /// Returns false while the controller runs release 0.6.0, which does not know the command.
    fn may_note_safeguards(&self, metadata: &Metadata) -> bool {
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        let other = (quorum.and_then(QuorumLog::leader)).filter(|it| *it != self.config.node);
        let levels = [
            self.config.cluster.as_ref().map(|it| it.level),
            other.and_then(|it| Some(metadata.member(it)?.level)),
        ];
        (levels.into_iter().flatten()).all(|it| it >= MetadataVersion::Release0_7.level())
    }

    /// Lets offsets expire only after the longest retention of any broker. A coordinator expires
    /// them for all replicas, and any broker may become one.
    pub(crate) fn follow_offsets_retention(&mut self) {
        let image = self.metadata.image();
        let minutes = image.and_then(|it| offsets_retention_of_others(it, self.config.node));
        let longest_ms = minutes.unwrap_or(0).saturating_mul(60_000);
        let groups = &mut self.coordinators.groups.state.groups;
        groups.set_offsets_retention(longest_ms.max(self.config.groups.offsets_retention_ms));
    }
}
