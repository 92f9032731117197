//! Configs, ACLs and quotas, and what `check` says about permissions.

use super::super::access::{RATE, may, principals, quotas};
use super::super::client::Message;
use super::super::world::FAILBACK;
use super::*;
use simulator::broker::configs::{BROKER, SET, edit_of};
use simulator::broker::security::{allow, create_acl, delete_acl, quota_of};
use thalweg_access::acl::{Operation, Permission};
use thalweg_base::failure::{FAILED, TRY_AGAIN};

fn script_with_logins(test: impl AsyncFnOnce(&Script)) {
    script_on(single_nodes(), World::require_logins, test);
}

impl Script {
    pub(super) async fn send<R: Message>(
        &self,
        site: Site,
        request: &R,
        version: i16,
    ) -> R::Response {
        let response = self.client(site).call(None, request, version).await;
        response.expect("there are no faults")
    }

    pub(super) fn config(&self, key: &str) -> Option<String> {
        (self.shared).with(|world| world.topic(NEW, ORDERS)?.overrides.get(key).cloned())
    }

    pub(super) async fn principals(&self) -> Vec<String> {
        let found = principals(&mut self.client(NEW)).await;
        Vec::from_iter(found.expect("there are no faults"))
    }

    async fn set_quota(&self, site: Site, user: &str, value: Option<f64>) {
        let response = self.send(site, &quota_of(user, &[RATE], value), 1).await;
        assert_eq!(response.entries[0].error_code, 0);
    }

    async fn quotas(&self) -> Vec<String> {
        let found = quotas(&mut self.client(NEW)).await;
        Vec::from_iter(found.expect("there are no faults"))
    }
}

#[test]
fn a_default_of_the_source_holds_on_the_target_and_flush_settings_are_only_reported() {
    script(async |it| {
        let month = "2592000000";
        let default = edit_of(BROKER, "", &[("log.retention.ms", SET, Some(month))]);
        assert_eq!(it.send(OLD, &default, 1).await.responses[0].error_code, 0);
        it.admin(OLD)
            .set_config(ORDERS, ("flush.messages", "1000"))
            .await;

        it.promote_orders().await;

        assert_eq!(it.config("retention.ms").as_deref(), Some(month));
        assert_eq!(it.config("flush.messages"), None);
        check_has(
            &it.messages(),
            "these configs are not copied: flush.messages",
        );
    });
}

#[test]
fn a_short_default_retention_of_one_broker_that_is_not_in_force_is_not_copied() {
    let prepare = |world: &mut World| {
        let configs = &mut world.sims[OLD].cluster.node_configs;
        *configs = vec![
            (0, "log.retention.ms", "1"),
            (0, "log.retention.bytes", "1"),
        ];
    };
    script_on(
        [Outline::of(&[1; 3]), Outline::of(&[1])],
        prepare,
        async |it| {
            it.promote_orders().await;

            assert_eq!(it.config("retention.ms").as_deref(), Some("604800000"));
            assert_eq!(it.config("retention.bytes").as_deref(), Some("-1"));
        },
    );
}

#[test]
fn a_changed_config_is_a_difference_until_it_has_followed() {
    script(async |it| {
        it.copy_orders().await;

        it.admin(OLD)
            .set_config(ORDERS, ("max.message.bytes", "5000"))
            .await;

        let found = it.operator.verify(&[]).await.expect("it is read");
        check_has(
            &found.topics[0].1.differences,
            "max.message.bytes is 5000 on the source",
        );
        it.copy().await;
        assert_eq!(it.config("max.message.bytes").as_deref(), Some("5000"));
    });
}

#[test]
fn acls_follow_and_only_those_that_the_mirror_has_created_are_removed() {
    script_with_logins(async |it| {
        let [copied, of_both, local] = ["ann", "bob", "guest"].map(|it| may(it, Operation::Read));
        for (site, acl) in [
            (OLD, &copied),
            (OLD, &of_both),
            (NEW, &of_both),
            (NEW, &local),
        ] {
            it.send(site, &create_acl(acl), 3).await;
        }
        it.copy_orders().await;
        assert_eq!(
            it.principals().await,
            ["User:ann", "User:bob", "User:guest"]
        );

        it.send(OLD, &delete_acl(&copied), 3).await;
        it.send(OLD, &delete_acl(&of_both), 3).await;
        it.copy().await;

        assert_eq!(it.principals().await, ["User:bob", "User:guest"]);
    });
}

#[test]
fn the_acl_that_stops_the_producers_of_the_source_is_not_copied() {
    script_with_logins(async |it| {
        let mut fence = may("*", Operation::Write);
        fence.permission = Permission::Deny;
        it.send(OLD, &create_acl(&fence), 3).await;

        it.copy_orders().await;

        assert_eq!(it.principals().await, [""; 0]);
        check_has(&it.messages(), "it serves to stop the source's producers");
    });
}

#[test]
fn verify_finds_acls_and_quotas_that_were_skipped() {
    script_with_logins(async |it| {
        it.send(OLD, &create_acl(&may("ann", Operation::Read)), 3)
            .await;
        it.set_quota(OLD, "ann", Some(1e6)).await;
        let skipping = it
            .operator
            .with(|it| (it.skips_acls, it.skips_quotas) = (true, true));

        assert_eq!(it.try_copy(&skipping).await, Ok(()));

        let differences = it
            .operator
            .verify(&[])
            .await
            .expect("it is read")
            .access
            .differences;
        check_has(&differences, "the target lacks the ACL");
        check_has(&differences, "the target lacks the quota");
    });
}

#[test]
fn quotas_follow_and_those_of_the_target_are_kept() {
    script(async |it| {
        for user in ["ann", "bob", "guest"] {
            it.set_quota(OLD, user, Some(1e6)).await;
        }
        it.set_quota(NEW, "guest", Some(3e6)).await;
        it.copy_orders().await;
        check_has(
            &it.messages(),
            "has another value on the target, which is kept",
        );

        it.set_quota(OLD, "ann", Some(2e6)).await;
        it.set_quota(OLD, "bob", None).await;
        it.set_quota(OLD, "guest", None).await;
        it.copy().await;

        assert_eq!(it.quotas().await, ["ann 2000000", "guest 3000000"]);
    });
}

#[test]
fn check_lists_missing_permissions_and_changes_nothing() {
    script_with_logins(async |it| {
        it.send(OLD, &create_acl(&may("bob", Operation::DescribeConfigs)), 3)
            .await;
        it.send(OLD, &create_acl(&may("bob", Operation::Describe)), 3)
            .await;
        it.commit(OLD, "g", (ORDERS, 0)).await;
        let of_group = allow("bob", Operation::Describe.on_group("g"));
        it.send(OLD, &create_acl(&of_group), 3).await;
        it.send(NEW, &create_acl(&may("bob", Operation::Alter)), 3)
            .await;
        let version = || it.shared.with(|world| world.sims[NEW].metadata.version());
        let (before, mut limited) = (version(), it.operator.clone());
        limited.user = "bob";

        let report = limited.check().await.expect("it is read");
        let problems = report.problems;
        let none = it.operator.check().await.expect("it is read").problems;

        check_has(
            &problems,
            "reading offset 0 of orders:0 on the source failed",
        );
        for missing in [
            "ClusterAction on the cluster",
            "Read on the topics _thalweg_mirror",
            "Read on the topics orders",
            "AlterConfigs on the topics orders",
        ] {
            check_has(&problems, &format!("needs {missing} of the target"));
        }
        check_has(&problems, "needs Read on the groups");
        check_has(&report.warnings, "needs Delete on the groups");
        check_has(&problems, "may hide topics among *");
        assert!(!problems.concat().contains("needs Alter on the topics"));
        assert_eq!((none, version()), (Vec::new(), before));
    });
}

#[test]
fn a_target_without_an_authorizer_gets_protected_topics_only_if_acls_are_skipped() {
    let prepare = |world: &mut World| world.sims[OLD].cluster.require_logins();
    script_on(single_nodes(), prepare, async |it| {
        it.send(OLD, &create_acl(&may("ann", Operation::Read)), 3)
            .await;

        let report = it.operator.check().await.expect("it is read");

        check_has(&report.problems, "the target has no authorizer");
        check_has(&report.warnings, "super.users");
        check_fails(it.try_copy(&it.operator).await, FAILED, "--skip acls");
        assert!(it.shared.with(|world| world.topic(NEW, ORDERS).is_none()));
        let skipping = it.operator.with(|it| it.skips_acls = true);
        assert_eq!(it.try_copy(&skipping).await, Ok(()));
        check_fails(it.promote(ORDERS).await, FAILED, "has no authorizer");
    });
}

#[test]
fn an_acl_follows_until_all_that_it_covers_is_promoted() {
    script_with_logins(async |it| {
        let acls = [
            may("ann", Operation::Write),
            allow("bob", Operation::Write.on_topic("*")),
        ];
        it.admin(OLD).create(OTHER, 1, &[]).await;
        for acl in &acls {
            it.send(OLD, &create_acl(acl), 3).await;
        }
        it.promote_orders().await;

        for acl in &acls {
            it.send(OLD, &delete_acl(acl), 3).await;
        }

        let verified = it.operator.verify(&[]).await.expect("it is read");
        check_has(&verified.access.differences, "User:bob");
        check_fails(
            it.promote(OTHER).await,
            TRY_AGAIN,
            "only one side has the ACL",
        );
        it.copy().await;
        assert_eq!(it.principals().await, ["User:ann"]);
        check_has(&it.messages(), "all that it covers has moved");
        it.promote(OTHER).await.expect("it has its ACLs");
    });
}

#[test]
fn an_error_that_belongs_to_no_copy_fails_check_run_and_status_until_it_ends() {
    script(async |it| {
        let operator = it.operator.selecting(&names(&[ORDERS, OTHER]));
        let text = "the source lacks these of --topics: other";
        let status = async || it.operator.status(true).await.expect("it is read");

        check_has(&operator.check().await.expect("it is read").problems, text);
        check_fails(it.try_copy(&operator).await, FAILED, text);
        check_has(&status().await.errors, text);
        assert!(!status().await.is_caught_up());

        let _mirror = operator.supervise(false);
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.until(async || status().await.is_caught_up()).await;
    });
}

#[test]
fn the_acl_that_stops_the_producers_does_not_remove_an_earlier_permission_for_everyone() {
    script_with_logins(async |it| {
        it.send(OLD, &create_acl(&may("*", Operation::All)), 3)
            .await;
        it.copy_orders().await;
        let mut fence = may("*", Operation::Write);
        fence.permission = Permission::Deny;

        it.send(OLD, &create_acl(&fence), 3).await;
        it.copy().await;

        assert_eq!(it.principals().await, ["User:*"]);
        it.promote(ORDERS).await.expect("it has its ACLs");
    });
}

#[test]
fn a_topic_whose_acls_differ_is_promoted_only_if_they_are_skipped() {
    script_with_logins(async |it| {
        it.send(OLD, &create_acl(&may("ann", Operation::Read)), 3)
            .await;
        it.copy_orders().await;

        it.send(OLD, &create_acl(&may("bob", Operation::Read)), 3)
            .await;

        check_fails(it.promote(ORDERS).await, TRY_AGAIN, "--skip acls");
        let skipping = it.operator.with(|it| it.skips_acls = true);
        skipping.promote(&[]).await.expect("it is complete");
    });
}

#[test]
fn the_last_copy_is_not_promoted_while_the_target_lacks_the_acl_of_a_group() {
    script_with_logins(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.copy_orders().await;

        let acl = allow("ann", Operation::Read.on_group("g"));
        it.send(OLD, &create_acl(&acl), 3).await;

        it.promote(OTHER).await.expect("ACLs still follow");
        check_fails(it.promote(ORDERS).await, TRY_AGAIN, "User:ann");
        it.copy().await;
        it.promote(ORDERS).await.expect("it has all ACLs");
    });
}

#[test]
fn after_reverse_the_original_acls_and_quotas_follow_their_copies() {
    script_with_logins(async |it| {
        let acl = may("ann", Operation::Read);
        it.send(OLD, &create_acl(&acl), 3).await;
        it.set_quota(OLD, "ann", Some(1e6)).await;
        it.promote_orders().await;
        it.operator.reverse(&[]).await.expect("it was planned");

        it.send(NEW, &delete_acl(&acl), 3).await;
        it.set_quota(NEW, "ann", Some(2e6)).await;
        assert_eq!(
            it.try_copy(&Operator::new(&it.shared, FAILBACK)).await,
            Ok(())
        );

        assert_eq!(principals(&mut it.client(OLD)).await, Some([].into()));
        assert_eq!(
            quotas(&mut it.client(OLD)).await,
            Some(["ann 2000000".to_owned()].into())
        );
    });
}

#[test]
fn reverse_leaves_a_shared_acl_to_a_source_that_has_other_topics() {
    script_with_logins(async |it| {
        let acl = allow("ann", Operation::Read.on_group("g"));
        it.send(OLD, &create_acl(&acl), 3).await;
        it.promote_orders().await;
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.operator.reverse(&[]).await.expect("it was planned");

        it.send(NEW, &delete_acl(&acl), 3).await;
        assert_eq!(
            it.try_copy(&Operator::new(&it.shared, FAILBACK)).await,
            Ok(())
        );

        assert_eq!(
            principals(&mut it.client(OLD)).await,
            Some(["User:ann".to_owned()].into())
        );
    });
}
