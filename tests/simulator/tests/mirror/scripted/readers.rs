//! Who may read a copy, for every pair of settings with which the clusters protect their topics.

use super::super::access::may;
use super::*;
use simulator::broker::security::{create_acl, delete_acl};
use thalweg_access::acl::{Acl, Operation, Permission};
use thalweg_base::failure::FAILED;
use thalweg_wire::{ApiKey, ErrorCode};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Security {
    None,
    LoginsOnly,
    LogOnly,
    OpenWithoutAcl,
    DeniedWithoutAcl,
}

const ALL: [Security; 5] = [
    Security::None,
    Security::LoginsOnly,
    Security::LogOnly,
    Security::OpenWithoutAcl,
    Security::DeniedWithoutAcl,
];
const REFUSAL: &str = "more users might read the copy";

impl Security {
    fn has_authorizer(self) -> bool {
        !matches!(self, Self::None | Self::LoginsOnly)
    }

    fn apply(self, world: &mut World, site: Site) {
        let cluster = &mut world.sims[site].cluster;
        if self != Self::None {
            cluster.require_logins();
        }
        if let Some(logins) = &mut cluster.logins {
            logins.authorizer.take_if(|it| {
                it.is_log_only = self == Self::LogOnly;
                it.allows_if_no_acl = self == Self::OpenWithoutAcl;
                !self.has_authorizer()
            });
        }
    }
}

fn script_between(source: Security, target: Security, test: impl AsyncFnOnce(&Script)) {
    let prepare = |world: &mut World| {
        source.apply(world, OLD);
        target.apply(world, NEW);
    };
    script_on(single_nodes(), prepare, test);
}

impl Script {
    /// Returns whether the cluster lets a user whom no ACL names read `ORDERS`.
    async fn admits_guest(&self, site: Site) -> bool {
        let mut client = Client::of_user(&self.shared, site, "guest");
        let request = thalweg_client::metadata_request([ORDERS])
            .with_include_topic_authorized_operations(true);
        let response = client.call(None, &request, 9).await;
        let topic = &response.expect("there are no faults").topics[0];
        topic.error_code != ErrorCode::TopicAuthorizationFailed.code()
            && topic.topic_authorized_operations & (1 << Operation::Read.code()) != 0
    }

    fn has_copied_records(&self) -> bool {
        let facts = self.shared.with(|world| world.facts(NEW, ORDERS, 0));
        facts.is_some_and(|it| it.end.0 > 0)
    }
}

/// Copies `ORDERS`, and asks the brokers themselves who may read it.
fn check_pair(source: Security, target: Security, acl: Option<&Acl>) {
    let case = format!("{source:?} to {target:?} with {acl:?}");
    script_between(source, target, async |it| {
        if let Some(acl) = acl {
            it.send(OLD, &create_acl(acl), 3).await;
        }
        it.write(OLD, ORDERS, 3).await;

        let problems = it.operator.check().await.expect("it is read").problems;
        let copied = it.try_copy(&it.operator).await;

        assert_eq!(problems.is_empty(), copied.is_ok(), "{case}: {problems:?}");
        assert_eq!(it.has_copied_records(), copied.is_ok(), "{case}");
        let is_wider = it.admits_guest(NEW).await && !it.admits_guest(OLD).await
            || target == Security::None && source != Security::None;
        let lacks_authorizer = source.has_authorizer() && !target.has_authorizer();
        assert_eq!(copied.is_err(), is_wider || lacks_authorizer, "{case}");
        if copied.is_err() {
            check_has(&problems, REFUSAL);
            check_fails(copied, FAILED, REFUSAL);
            let skipping = it.operator.with(|it| it.skips_acls = true);
            assert_eq!(it.try_copy(&skipping).await, Ok(()), "{case}");
        }
    });
}

#[test]
fn a_topic_without_acls_is_copied_unless_more_users_could_read_the_copy() {
    for source in ALL {
        for target in ALL {
            check_pair(source, target, None);
        }
    }
}

#[test]
fn a_topic_with_an_acl_is_copied_unless_more_users_could_read_the_copy() {
    let mut fence = may("*", Operation::Write);
    fence.permission = Permission::Deny;
    let acls = [
        may("ann", Operation::Read),
        may("*", Operation::Read),
        fence,
    ];

    for source in [Security::OpenWithoutAcl, Security::DeniedWithoutAcl] {
        for target in [Security::LogOnly, Security::OpenWithoutAcl] {
            for acl in &acls {
                check_pair(source, target, Some(acl));
            }
        }
    }
}

#[test]
fn the_last_acl_of_a_copy_stays_if_the_target_would_open_it_to_everyone() {
    let (source, target) = (Security::DeniedWithoutAcl, Security::OpenWithoutAcl);
    script_between(source, target, async |it| {
        let acl = may("ann", Operation::Read);
        it.send(OLD, &create_acl(&acl), 3).await;
        it.copy_orders().await;

        it.send(OLD, &delete_acl(&acl), 3).await;

        check_fails(it.try_copy(&it.operator).await, FAILED, REFUSAL);
        assert!(!it.admits_guest(NEW).await);
        let verified = it.operator.verify(&[]).await.expect("it is read");
        check_has(&verified.access.differences, REFUSAL);
        check_fails(it.promote(ORDERS).await, FAILED, REFUSAL);
        let on_target = may("bob", Operation::Read);
        it.send(NEW, &create_acl(&on_target), 3).await;
        it.copy().await;
        assert_eq!(it.principals().await, ["User:bob"]);
    });
}

#[test]
fn a_source_that_cannot_list_acls_counts_as_protected() {
    script(async |it| {
        let describe_acls = ApiKey::DescribeAcls as i16;
        (it.shared).with(|world| world.transit.versions_max.insert(describe_acls, -1));

        check_fails(it.try_copy(&it.operator).await, FAILED, REFUSAL);
    });
}
