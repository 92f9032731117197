//! The identity object, by which a node recognises the cluster's bucket.
//!
//! In another bucket every listing is empty and every object is missing, so the node would report
//! all remote records as missing, and lose what it writes. It therefore reads this object before it
//! believes a listing, an absence or a write.

use std::ops::Range;

use bytes::Bytes;

use super::key::identity_key;
use super::store::{Kind, Purpose};
use super::tiering::{Context, Tiering};
use thalweg_base::{Span, Ticks, is_planted};
use thalweg_cluster::{Metadata, TierCommand};
use thalweg_log::TierId;
use thalweg_runtime::store::{ObjectBody, StoreError, StoreOp};

/// How often a node reads the object while it needs nothing else, so that its status is known.
const PROBE_INTERVAL: Span = Span::seconds(30);

const CONTENT: &str =
    "Thalweg recognises its bucket by the name of this object. Do not delete it.\n";

#[derive(Debug, Default)]
pub(super) struct Identity {
    /// The name in the metadata.
    name: Option<TierId>,
    /// When the last read of that name began, unless it found no object.
    read_at: Option<Ticks>,
    /// When a read has last found no object.
    pub absent_at: Option<Ticks>,
    /// Whether some work waits for a further read.
    is_awaited: bool,
    /// The name of an object that this shard has stored, until the metadata has one.
    stored: Option<TierId>,
}

/// The store that the URL has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The cluster's bucket.
    Own,
    Other,
    /// The next step reads the identity object.
    Pending,
}

impl Identity {
    /// Adopts the name in the metadata.
    pub fn follow(&mut self, metadata: &Metadata) {
        let name = metadata.tiers().identity;
        if name != self.name {
            *self = Self {
                name,
                ..Self::default()
            };
        }
    }

    /// Returns whether the object was read after `since`. If not, the next step reads it.
    pub fn is_verified_since(&mut self, since: Ticks) -> bool {
        let is_trusted = self.name.is_some() && is_planted("any bucket is the cluster's");
        let is_verified = self.read_at.is_some_and(|at| at >= since) || is_trusted;
        self.is_awaited |= !is_verified;
        is_verified
    }

    /// Returns which store has served a request `during` that time.
    pub fn verdict(&mut self, during: Range<Ticks>) -> Verdict {
        if self.absent_at >= Some(during.start) && !is_planted("any bucket is the cluster's") {
            Verdict::Other
        } else if self.is_verified_since(during.end) {
            Verdict::Own
        } else {
            Verdict::Pending
        }
    }

    /// Returns whether the last read has found no object. If so, the next step reads it again.
    pub fn is_absent(&mut self) -> bool {
        self.absent_at.is_some_and(|at| !self.is_verified_since(at))
    }

    pub fn on_read(&mut self, name: TierId, during: Range<Ticks>, error: Option<&StoreError>) {
        match error {
            _ if self.name != Some(name) => {}
            None => self.read_at = Some(during.start),
            Some(StoreError::NotFound) => (self.read_at, self.absent_at) = (None, Some(during.end)),
            Some(_) => {}
        }
    }

    /// Returns the command that names the stored object, until it has taken effect.
    pub fn pending_command(&self) -> Option<TierCommand> {
        self.stored.map(TierCommand::SetIdentity)
    }
}

impl Tiering {
    pub(super) fn advance_identity(&mut self, context: &mut Context<'_>) {
        let (identity, now) = (&mut self.identity, context.now);
        let is_awaited = std::mem::take(&mut identity.is_awaited);
        let is_used = context.metadata.has_tiered_topics();
        let Some(name) = identity.name else {
            identity.stored.take_if(|_| !is_used);
            let is_due = is_used && self.settings.maintains_bucket && identity.stored.is_none();
            if is_due && self.may_write(Kind::Identity.lane(false), now) {
                self.store_identity(context);
            }
            return;
        };
        let is_recent = (identity.read_at).is_some_and(|at| now.since(at) < PROBE_INTERVAL);
        let is_probe_due = is_used && self.settings.probes_store && !is_recent;
        if (is_awaited || is_probe_due) && self.store.may_start(Kind::Identity.lane(false), now) {
            let (key, range) = (identity_key(name), 0..1);
            (self.store).start(
                (Purpose::ReadIdentity(name), false),
                StoreOp::Get { key, range },
                now,
            );
        }
    }

    fn store_identity(&mut self, context: &mut Context<'_>) {
        let mut bytes = [0; 16];
        context.random.fill(&mut bytes);
        let name = TierId::from_bytes(bytes);
        let op = StoreOp::Put {
            key: identity_key(name),
            body: ObjectBody::new(|| vec![Bytes::from_static(CONTENT.as_bytes())]),
        };
        (self.store).start((Purpose::StoreIdentity(name), false), op, context.now);
    }

    /// Returns whether this shard probes the store, and has not found the identity object in it.
    pub fn is_store_unverified(&self) -> bool {
        let identity = &self.identity;
        self.settings.probes_store && identity.name.is_some() && identity.read_at.is_none()
    }

    pub(super) fn on_identity_stored(&mut self, name: TierId, is_stored: bool) {
        if is_stored && self.identity.name.is_none() {
            self.identity.stored = Some(name);
            self.output.commands.push(TierCommand::SetIdentity(name));
        }
    }
}
