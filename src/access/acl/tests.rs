use std::net::IpAddr;

use thalweg_base::random::{Random, fuzz_runs};

use super::Operation::*;
use super::*;
use crate::Principal;

/// Builds an ACL on topics. A name that ends with `+` is a prefix.
fn acl(permission: Permission, operation: Operation, name: &str, user: &str) -> Acl {
    let (pattern, name) = match name.strip_suffix('+') {
        Some(prefix) => (PatternType::Prefixed, prefix),
        None => (PatternType::Literal, name),
    };
    Acl {
        resource: ResourceType::Topic,
        pattern,
        name: name.into(),
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation,
        permission,
    }
}

fn allow(operation: Operation, name: &str, user: &str) -> Acl {
    acl(Permission::Allow, operation, name, user)
}

fn deny(operation: Operation, name: &str, user: &str) -> Acl {
    acl(Permission::Deny, operation, name, user)
}

fn index(all: impl IntoIterator<Item = Acl>) -> Acls {
    let mut acls = Acls::default();
    all.into_iter().for_each(|acl| acls.insert(acl));
    acls
}

fn ann() -> Caller {
    Caller {
        principal: Principal::user("ann"),
        host: IpAddr::from([10, 1, 2, 3]),
        allows_if_no_acl: false,
    }
}

#[test]
fn a_denial_wins_and_only_an_allow_implies_other_operations() {
    let acls = index([allow(Write, "o+", "*"), deny(Write, "old", "ann")]);
    let may = |operation: Operation, name| ann().may(&acls, operation.on_topic(name));

    assert!(may(Write, "orders") && may(Describe, "orders") && may(Describe, "old"));
    assert!(!may(Write, "old") && !may(Read, "orders") && !may(Write, "x"));
    assert!(!may(DescribeConfigs, "orders"));
}

#[test]
fn the_default_applies_only_while_no_acl_of_any_principal_covers_the_resource() {
    let acls = index([deny(Read, "a+", "bob")]);
    let caller = Caller {
        allows_if_no_acl: true,
        ..ann()
    };

    assert!(caller.may(&acls, Write.on_topic("b")));
    assert!(caller.may(&acls, Read.on_group("a")));
    assert!(!caller.may(&acls, Write.on_topic("ab")));
}

#[test]
fn hosts_are_compared_as_addresses_and_ranges() {
    let check = |host: &str, client: &str| host::matches(host, client.parse().unwrap());

    assert!(check("10.1.2.3", "::ffff:10.1.2.3") && check("0:0:0:0:0:0:0:1", "::1"));
    assert!(check("10.0.0.0/8", "10.9.9.9") && check("0.0.0.0/0", "1.2.3.4"));
    assert!(check("fd00::/8", "fd12::1") && check("*", "::1"));
    assert!(!check("10.0.0.0/8", "11.0.0.0") && !check("10.1.2.3", "10.1.2.2"));
    assert!(!check("0.0.0.0/0", "::1") && !check("localhost", "127.0.0.1"));
    assert!(!check("10.0.0.0/33", "10.0.0.0"));
}

#[test]
fn writing_some_topic_needs_an_allow_that_no_denial_covers() {
    let check = |all: &[Acl]| ann().may_some(&index(all.to_vec()), Write, ResourceType::Topic);

    assert!(check(&[allow(Write, "a", "ann")]));
    assert!(check(&[allow(All, "a+", "*"), deny(Write, "a", "ann")]));
    assert!(check(&[allow(Write, "*", "ann"), deny(Write, "a+", "ann")]));
    assert!(!check(&[allow(Write, "ab+", "ann"), deny(All, "a+", "*")]));
    assert!(!check(&[
        allow(Write, "a+", "ann"),
        deny(Write, "*", "ann")
    ]));
    assert!(!check(&[allow(Read, "a", "ann"), allow(Write, "a", "bob")]));
}

#[test]
fn a_denial_names_the_missing_or_the_denying_acl() {
    let acls = index([deny(All, "a+", "*")]);
    let why = |name| ann().explain_denial(&acls, Read.on_topic(name));

    assert!(why("b").ends_with("needs an ACL that allows Read on Topic 'b'"));
    assert!(why("ab").ends_with("Deny All on Topic with prefix 'a' to 'User:*' from '*'"));
}

fn random_name(random: &mut Random) -> String {
    let letters = (0..=random.below(4)).map(|_| ["a", "b", "é", "è"][random.below(4) as usize]);
    letters.collect()
}

#[test]
fn the_index_decides_like_a_scan_of_all_acls() {
    let mut random = Random::for_fuzz("acl index");
    let (mut acls, mut all) = (Acls::default(), Vec::<Acl>::new());
    for _ in 0..fuzz_runs(5_000) {
        let mut pick = |count: usize| random.below(count as u64) as usize;
        let (operation, wanted) = (Operation::ALL[pick(10)], Operation::ALL[1 + pick(9)]);
        let (user, permission) = (["ann", "bob", "*"][pick(3)], Permission::ALL[pick(2)]);
        let name = match pick(40) {
            0 => "*".to_owned(),
            other => random_name(&mut random) + ["", "+"][other % 2],
        };
        let new = acl(permission, operation, &name, user);
        all.retain(|other| *other != new);
        all.push(new.clone());
        acls.insert(new);
        if all.len() > 30 {
            acls.remove(&all.remove(random.below(30) as usize));
        }
        let name = random_name(&mut random);
        let filter = AclFilter {
            pattern: PatternFilter::Match,
            name: Some(name.as_str().into()),
            ..AclFilter::default()
        };

        let covering: Vec<&Acl> = all.iter().filter(|acl| filter.matches(acl)).collect();
        let has = |permission| {
            let mut acls = covering.iter().filter(|acl| &*acl.principal != "User:bob");
            acls.any(|it| it.permission == permission && it.operation.covers(permission, wanted))
        };
        let decision = acls.decide("User:ann", ann().host, wanted.on_topic(&name));

        let is_allowed = has(Permission::Allow) && !has(Permission::Deny);
        assert_eq!(matches!(decision, Decision::AllowedBy(_)), is_allowed);
        assert_eq!(decision == Decision::NoAcl, covering.is_empty());
        assert_eq!(acls.matching(&filter).count(), covering.len());
        assert_eq!(acls.len(), all.len());
    }
    assert_eq!(acls, index(all));
}
