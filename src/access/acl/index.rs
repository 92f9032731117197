//! All ACLs, indexed by resource name and prefix, so that a decision does not depend on their
//! number.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use super::binding::{Acl, Action, Operation, PatternType, Permission, ResourceType};
use super::filter::AclFilter;
use super::host;

const ANY_PRINCIPAL: &str = "User:*";
const ANY_NAME: &str = "*";

/// The ACLs of each name. No list is empty, and each is sorted, and so ordered by principal.
type ByName = BTreeMap<Arc<str>, Vec<Acl>>;

/// A set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    /// No value is empty, so that equal sets compare equal.
    by_kind: BTreeMap<(ResourceType, PatternType), ByName>,
    count: usize,
}

/// The outcome of matching an action against the ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    AllowedBy(&'a Acl),
    DeniedBy(&'a Acl),
    /// The resource has ACLs, but none applies to this principal, host and operation.
    NoMatch,
    /// No ACL of any principal covers the resource; see `allow.everyone.if.no.acl.found`.
    NoAcl,
}

impl Acls {
    /// Decides an action of `principal`, connected from `client`.
    pub fn decide(&self, principal: &str, client: IpAddr, action: Action<'_>) -> Decision<'_> {
        let mut decision = Decision::NoAcl;
        for of_name in self.covering(action.resource, action.name) {
            if decision == Decision::NoAcl {
                decision = Decision::NoMatch;
            }
            for acl in of_caller(of_name, principal, client) {
                match acl.permission {
                    _ if !acl.operation.covers(acl.permission, action.operation) => {}
                    Permission::Deny => return Decision::DeniedBy(acl),
                    Permission::Allow => decision = Decision::AllowedBy(acl),
                }
            }
        }
        decision
    }

    /// Returns whether an ACL allows `operation` on at least one resource of a type without another
    /// ACL denying all that it covers. This visits every name, so callers cache the result.
    pub fn allows_some(
        &self,
        (principal, client): (&str, IpAddr),
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        let applies = |acl: &Acl, permission| {
            acl.permission == permission && acl.operation.covers(Permission::Deny, operation)
        };
        let is_denied = |allow: &Acl| {
            let covering = self.covering(resource, &allow.name);
            let mut acls = covering.flat_map(|it| of_caller(it, principal, client));
            acls.any(|deny| {
                // Denying one name leaves the other names with that prefix allowed.
                let is_narrower = allow.pattern == PatternType::Prefixed
                    && deny.pattern == PatternType::Literal
                    && &*deny.name != ANY_NAME;
                applies(deny, Permission::Deny) && !is_narrower
            })
        };
        let names = PatternType::ALL
            .iter()
            .flat_map(|it| self.of(resource, *it));
        let lists = names.flat_map(BTreeMap::values);
        let mut acls = lists.flat_map(|it| of_caller(it, principal, client));
        acls.any(|acl| applies(acl, Permission::Allow) && !is_denied(acl))
    }

    /// Returns the ACLs that `filter` selects, ordered by resource.
    pub fn matching<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let acls = self.candidates(filter).flatten();
        acls.filter(|acl| filter.matches(acl))
    }

    /// Returns whether `matching` visits more than `max` names and ACLs for all of `filters`.
    pub fn visits_more_than(&self, filters: &[AclFilter], max: usize) -> bool {
        let mut visits = 0;
        let mut lists = filters.iter().flat_map(|filter| self.candidates(filter));
        lists.any(|acls| {
            visits += 1 + acls.len();
            visits > max
        })
    }

    /// Returns, for each name that `filter` may select, the ACLs of the filter's principal.
    fn candidates<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a [Acl]> {
        let kinds = self.by_kind.iter();
        let kinds = kinds.filter(|((kind, _), _)| filter.resource.is_none_or(|it| it == *kind));
        let exact = filter.name.as_deref().filter(|_| !filter.needs_scan());
        let bound = exact.map_or(Bound::Unbounded, Bound::Included);
        let lists = kinds.flat_map(move |(_, names)| names.range::<str, _>((bound, bound)));
        lists.map(|(_, acls)| match &filter.principal {
            Some(principal) => of_principal(acls, principal),
            None => acls,
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_kind.values().flat_map(BTreeMap::values).flatten()
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let names = self.of(acl.resource, acl.pattern);
        let acls = names.and_then(|names| names.get(&acl.name));
        acls.is_some_and(|acls| acls.binary_search(acl).is_ok())
    }

    /// Adds an ACL, unless it exists.
    pub fn insert(&mut self, acl: Acl) {
        let names = self.by_kind.entry((acl.resource, acl.pattern)).or_default();
        // Most names have one ACL, and the default would reserve space for four.
        let acls = (names.entry(acl.name.clone())).or_insert_with(|| Vec::with_capacity(1));
        if let Err(index) = acls.binary_search(&acl) {
            acls.insert(index, acl);
            self.count += 1;
        }
    }

    /// Removes an ACL, if it exists.
    pub fn remove(&mut self, acl: &Acl) {
        let kind = (acl.resource, acl.pattern);
        let Some(names) = self.by_kind.get_mut(&kind) else {
            return;
        };
        if let Some(acls) = names.get_mut(&acl.name)
            && let Ok(index) = acls.binary_search(acl)
        {
            acls.remove(index);
            self.count -= 1;
            if acls.is_empty() {
                names.remove(&acl.name);
            }
        }
        if names.is_empty() {
            self.by_kind.remove(&kind);
        }
    }

    fn of(&self, resource: ResourceType, pattern: PatternType) -> Option<&ByName> {
        self.by_kind.get(&(resource, pattern))
    }

    /// Returns the ACL lists whose pattern covers a resource.
    fn covering<'a>(
        &'a self,
        resource: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a [Acl]> {
        let literal = self.of(resource, PatternType::Literal);
        let literal = [name, ANY_NAME].map(|name| literal.and_then(|names| names.get(name)));
        let prefixed = self.of(resource, PatternType::Prefixed).into_iter();
        let prefixed = prefixed.flat_map(move |names| prefixes_of(names, name));
        let lists = literal.into_iter().flatten().chain(prefixed);
        lists.map(Vec::as_slice)
    }
}

/// Returns the lists of all prefixes of `name`, longest first. Each step finds the nearest smaller
/// key; no remaining prefix can be longer than what that key shares with `name`.
fn prefixes_of<'a>(names: &'a ByName, name: &str) -> impl Iterator<Item = &'a Vec<Acl>> {
    let mut upper = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let mut below = names.range::<str, _>((Bound::Unbounded, upper));
            let (key, acls) = below.next_back()?;
            let pairs = key.bytes().zip(name.bytes());
            let shared = pairs.take_while(|(one, other)| one == other).count();
            let shared = &name[..name.floor_char_boundary(shared)];
            if shared.len() == key.len() {
                upper = Bound::Excluded(shared);
                return Some(acls);
            }
            upper = Bound::Included(shared);
        }
    })
}

/// Returns the ACLs of a sorted list that apply to this principal and address.
fn of_caller<'a>(
    acls: &'a [Acl],
    principal: &str,
    client: IpAddr,
) -> impl Iterator<Item = &'a Acl> {
    let both = [principal, ANY_PRINCIPAL].map(|it| of_principal(acls, it));
    let acls = both.into_iter().flatten();
    acls.filter(move |acl| host::matches(&acl.host, client))
}

/// Returns the ACLs of a sorted list that name exactly this principal.
fn of_principal<'a>(acls: &'a [Acl], principal: &str) -> &'a [Acl] {
    let from = acls.partition_point(|acl| &*acl.principal < principal);
    let until = acls.partition_point(|acl| &*acl.principal <= principal);
    &acls[from..until]
}
