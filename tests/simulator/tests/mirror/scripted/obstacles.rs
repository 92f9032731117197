//! What `check`, `status`, `verify` and `promote` all refuse, and `move-group --all`.

use super::super::consumers::Member;
use super::groups::GROUP;
use super::*;
use simulator::broker::security::{allow, create_acl};
use simulator::broker::text;
use thalweg_access::acl::{Action, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use thalweg_base::failure::FAILED;
use thalweg_mirror::MoveOptions;

impl Script {
    pub(super) async fn check_all_refuse(&self, text: &str) {
        check_has(self.operator.check_agreement().await.as_slice(), text);
    }

    /// Returns a script whose operator may do everything but this on the source.
    async fn denied(&self, action: Action<'_>, pattern: PatternType) -> Self {
        let mut acl = allow("bob", action);
        acl.pattern = pattern;
        acl.permission = Permission::Deny;
        self.send(OLD, &create_acl(&acl), 3).await;
        self.limited_to("*", PatternType::Literal).await
    }

    /// Returns a script whose operator may use only these topics of the source.
    async fn limited_to(&self, topics: &str, pattern: PatternType) -> Self {
        let mut acl = allow("bob", Operation::All.on_topic(topics));
        acl.pattern = pattern;
        self.send(OLD, &create_acl(&acl), 3).await;
        let acl = allow("bob", Operation::All.on_topic("*"));
        self.send(NEW, &create_acl(&acl), 3).await;
        for (resource, name) in [
            (ResourceType::Group, "*"),
            (ResourceType::Cluster, CLUSTER_NAME),
        ] {
            let mut acl = allow("bob", Operation::All.on_topic(name));
            acl.resource = resource;
            for site in [OLD, NEW] {
                self.send(site, &create_acl(&acl), 3).await;
            }
        }
        let mut script = self.clone();
        script.operator.user = "bob";
        script
    }

    /// Checks that every command refuses with `text`, and accepts once `--topics` is `narrower`.
    async fn check_refused_until_selected(&self, text: &str, narrower: &str) {
        let report = self.operator.check().await.expect("it is read");
        check_has(&report.problems, text);
        check_fails(self.try_copy(&self.operator).await, FAILED, "not copied");
        self.check_all_refuse(text).await;

        let operator = self.operator.selecting(&names(&[narrower]));
        assert_eq!(self.try_copy(&operator).await, Ok(()));
        assert_eq!(operator.check_agreement().await, None);
    }
}

#[test]
fn topics_that_no_acl_names_are_not_left_behind_by_a_user_with_a_prefix() {
    script_on(single_nodes(), World::require_logins, async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;

        let it = it.limited_to("ord", PatternType::Prefixed).await;

        it.check_refused_until_selected("among *", "ord.*").await;
    });
}

#[test]
fn a_denied_prefix_fails_every_command_if_an_expression_may_match_it() {
    script_on(single_nodes(), World::require_logins, async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        let action = Operation::All.on_topic("ot");
        let mut it = it.denied(action, PatternType::Prefixed).await;

        it.operator = it.operator.selecting(&names(&[".*ers?"]));

        it.check_refused_until_selected("among ot*", "or.*").await;
    });
}

#[test]
fn a_denied_prefix_holds_up_nothing_if_an_expression_cannot_match_it() {
    script_on(single_nodes(), World::require_logins, async |it| {
        let action = Operation::All.on_topic("or.salaries");
        let it = it.denied(action, PatternType::Prefixed).await;

        let operator = it.operator.selecting(&names(&["or.ers.*"]));

        assert_eq!(it.try_copy(&operator).await, Ok(()));
        assert_eq!(operator.check_agreement().await, None);
    });
}

#[test]
fn without_the_list_of_acls_only_named_topics_are_known_to_be_complete() {
    script_on(single_nodes(), World::require_logins, async |it| {
        let mut action = Operation::Describe.on_topic(CLUSTER_NAME);
        action.resource = ResourceType::Cluster;
        let mut it = it.denied(action, PatternType::Literal).await;

        it.operator.options.skips_acls = true;
        it.operator.options.skips_groups = true;

        it.check_refused_until_selected("cannot list the ACLs", ORDERS)
            .await;
    });
}

#[test]
fn an_offset_beyond_the_end_of_the_source_is_named_with_its_remedy() {
    script(async |it| {
        it.copy_orders().await;

        it.commit(OLD, GROUP, (ORDERS, 500)).await;

        it.check_all_refuse("ends at 3 on the source; correct that")
            .await;
    });
}

#[test]
fn a_topic_that_an_acl_hides_fails_every_command_until_it_is_excluded() {
    for (name, pattern, text) in [
        (OTHER, PatternType::Literal, "hides other"),
        ("ot", PatternType::Prefixed, "may hide topics among ot*"),
    ] {
        script_on(single_nodes(), World::require_logins, async |it| {
            it.admin(OLD).create(OTHER, 1, &[]).await;
            it.commit(OLD, GROUP, (ORDERS, 0)).await;
            let it = it.denied(Operation::All.on_topic(name), pattern).await;

            check_has(
                &it.operator.check().await.expect("it is read").problems,
                text,
            );
            check_fails(it.try_copy(&it.operator).await, FAILED, "not copied: ot");
            it.check_not_moved(FAILED, text).await;
            it.check_all_refuse(text).await;
            assert_eq!(it.try_copy(&it.operator.excluding("ot.*")).await, Ok(()));
            assert_eq!(it.operator.check_agreement().await, None);
            check_has(&it.messages(), "the source's ACLs hide them: ot");
        });
    }
}

#[test]
fn a_listed_topic_that_a_prefix_hides_fails_every_command() {
    script_on(single_nodes(), World::require_logins, async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        let it = it
            .denied(Operation::All.on_topic("ot"), PatternType::Prefixed)
            .await;
        let both = it.operator.selecting(&names(&[ORDERS, OTHER]));

        check_fails(it.try_copy(&both).await, FAILED, OTHER);
        it.check_all_refuse("hides other").await;
    });
}

#[test]
fn a_group_that_an_acl_hides_fails_every_command() {
    script_on(single_nodes(), World::require_logins, async |it| {
        it.commit(OLD, "secret", (ORDERS, 0)).await;
        let it = it
            .denied(Operation::All.on_group("secret"), PatternType::Literal)
            .await;

        check_fails(it.try_copy(&it.operator).await, FAILED, "'secret'");
        it.check_all_refuse("'secret'").await;
    });
}

#[test]
fn only_an_old_transaction_is_a_problem_and_already_before_the_copy() {
    script(async |it| {
        let _producer = it.begin_transaction(OLD, ORDERS).await;
        let problems = async || it.operator.check().await.expect("it is read").problems;
        assert_eq!(problems().await, [""; 0]);

        it.shared
            .sleep(it.operator.options.timing.transaction)
            .await;

        check_has(&problems().await, "find-hanging");
        it.copy().await;
        it.check_all_refuse("find-hanging").await;
    });
}

#[test]
fn offset_metadata_that_the_target_would_refuse_is_named_with_its_config() {
    const KEY: &str = "offset.metadata.max.bytes";
    let prepare = |world: &mut World| {
        let configs = &mut world.sims[OLD].cluster.broker_configs;
        configs.push((KEY, "8000".to_owned()));
    };
    script_on(single_nodes(), prepare, async |it| {
        it.commit(OLD, GROUP, (ORDERS, 0)).await;
        it.copy().await;
        let mut request = commit_of(GROUP, ORDERS, &[(0, 0)]);
        request.topics[0].partitions[0].committed_metadata = Some(text(&"m".repeat(6_000)));

        let response = it.send(OLD, &request, 7).await;

        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        it.check_all_refuse(KEY).await;
    });
}

#[test]
fn all_groups_move_except_those_that_are_listed_as_refused() {
    script(async |it| {
        it.copy_orders().await;
        for (group, offset) in [("ahead", 9), ("busy", 1), (GROUP, 2)] {
            it.commit(OLD, group, (ORDERS, offset)).await;
        }
        let _busy = Member::join_only(&it.shared, "busy", OLD).await;
        let _viewer = Member::join_only(&it.shared, "viewer", OLD).await;

        let result = it.operator.move_with(MoveOptions::default()).await;

        let message = result.expect_err("two are refused").message;
        let refused = Vec::from_iter(message.lines().filter_map(|it| it.split('\'').nth(1)));
        assert_eq!(refused, ["ahead", "busy"]);
        assert_eq!(it.offset(NEW).await, 2);
        check_has(&it.messages(), "no offsets to move: 'viewer'");
    });
}

#[test]
fn no_record_is_copied_while_the_target_refuses_an_acl_of_its_topic() {
    script_on(single_nodes(), World::require_logins, async |it| {
        it.write(OLD, ORDERS, 3).await;
        let mut denial = allow("ann", Operation::Read.on_topic(ORDERS));
        denial.permission = Permission::Deny;
        it.send(OLD, &create_acl(&denial), 3).await;
        let limited = it.limited_to("*", PatternType::Literal).await;
        let mut no_acls = allow("bob", Operation::Alter.on_topic(CLUSTER_NAME));
        (no_acls.resource, no_acls.permission) = (ResourceType::Cluster, Permission::Deny);
        it.send(NEW, &create_acl(&no_acls), 3).await;

        assert!(limited.try_copy(&limited.operator).await.is_err());

        check_has(&it.messages(), "its ACLs must be copied first");
        assert_eq!(it.log(NEW, ORDERS).await.end, 0);
        it.copy().await;
        assert_eq!(it.log(NEW, ORDERS).await.end, 3);
    });
}
