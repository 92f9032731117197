//! The roles of nodes and the limits on voters. The controller applies them, and a client judges a
//! cluster's health by them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Span;

/// Learners are promoted only while there are fewer voters. More would slow every commit.
pub const VOTERS_MAX: usize = 5;
/// With fewer racks, one always has half of the votes.
pub const RACKS_MIN: usize = 3;
/// How long learners must be up before promotion. It outlasts a process that fails at startup.
pub const STEADY: Span = Span::seconds(15);

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Hosts replicas, and may vote.
    #[default]
    Combined,
    /// Hosts replicas, and never votes.
    Broker,
    /// May vote, and has neither replicas nor clients.
    Controller,
}

impl Role {
    /// Returns the value of `process.roles`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Combined => "broker,controller",
            Self::Broker => "broker",
            Self::Controller => "controller",
        }
    }
}

/// Returns how many of the nodes in these racks should vote at most. That is three if any five
/// would have a majority in one rack.
pub fn voters_max<'a>(racks: impl IntoIterator<Item = Option<&'a str>>) -> usize {
    let sizes = count_by_rack(racks);
    let usable: usize = sizes.values().map(|it| (*it).min(VOTERS_MAX / 2)).sum();
    if sizes.len() >= RACKS_MIN && usable < VOTERS_MAX {
        RACKS_MIN
    } else {
        VOTERS_MAX
    }
}

pub fn count_by_rack<'a>(
    racks: impl IntoIterator<Item = Option<&'a str>>,
) -> BTreeMap<Option<&'a str>, usize> {
    let mut counts = BTreeMap::new();
    for rack in racks {
        *counts.entry(rack).or_default() += 1;
    }
    counts
}
