//! Draws changes of ACLs, and tracks which decisions a node may make after them.

use std::collections::BTreeMap;

use super::random::pick;
use crate::broker::security::{TOPIC_DENIED, allow};
use thalweg_access::acl::Operation::{self, Read, Write};
use thalweg_access::acl::{Acl, Permission};
use thalweg_base::random::Random;

/// Whether an ACL may exist and may be absent, on a node that is as stale as it is allowed to be.
#[derive(Clone, Copy, Debug)]
struct Possible {
    present: bool,
    absent: bool,
}

/// The states that each ACL can have on a node. One that was never changed is absent.
#[derive(Clone, Default)]
pub struct AclStates(BTreeMap<Acl, Possible>);

/// The ways in which a node may decide on a request.
#[derive(Clone, Copy, Default)]
pub struct Decisions {
    pub may_allow: bool,
    pub may_deny: bool,
}

impl AclStates {
    /// Records that a change of the ACL was requested.
    pub fn unsettle(&mut self, acl: &Acl) {
        let (present, absent) = (true, true);
        self.0.insert(acl.clone(), Possible { present, absent });
    }

    /// Records the state that the node must know from now on.
    pub fn settle(&mut self, acl: Acl, exists: bool) {
        let (present, absent) = (exists, !exists);
        self.0.insert(acl, Possible { present, absent });
    }

    /// Returns the possible decisions, given only ACLs of `draw_acl_change` on the topic.
    pub fn decisions(&self, user: &str, operation: Operation, topic: &str) -> Decisions {
        let any = |permission, has: fn(&Possible) -> bool| {
            [user, "*"].into_iter().any(|user| {
                let acl = allow(user, operation.on_topic(topic));
                self.0.get(&Acl { permission, ..acl }).is_some_and(has)
            })
        };
        let (may_exist, must_exist) = (|it: &Possible| it.present, |it: &Possible| !it.absent);
        Decisions {
            may_allow: any(Permission::Allow, may_exist) && !any(Permission::Deny, must_exist),
            may_deny: !any(Permission::Allow, must_exist) || any(Permission::Deny, may_exist),
        }
    }
}

impl Decisions {
    /// Returns true if a response may have this error code.
    pub fn include(self, code: i16) -> bool {
        if code == TOPIC_DENIED {
            self.may_deny
        } else {
            self.may_allow
        }
    }

    pub fn is_certain(self) -> bool {
        self.may_allow != self.may_deny
    }
}

/// Draws an ACL for reading or writing one of the topics, and whether it is to exist.
pub fn draw_acl_change(random: &mut Random, topics: &[&str]) -> (Acl, bool) {
    let action = pick(random, &[Read, Write]).on_topic(pick(random, topics));
    let mut acl = allow(pick(random, &["ann", "bob", "*"]), action);
    let exists = if random.one_in(4) {
        acl.permission = Permission::Deny;
        random.one_in(2)
    } else {
        !random.one_in(3)
    };
    (acl, exists)
}
