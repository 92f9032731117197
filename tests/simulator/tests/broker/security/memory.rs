//! The limit that the memory sets on users, ACLs and quotas.

use super::login::set_user;
use super::*;
use thalweg_access::acl::Operation::Write;

const REFUSED: i16 = 42;

fn limit_to<const KIB: u64>(config: &mut ShardConfig) {
    config.security = Arc::new(security(|_| {}));
    config.defaults.memory.access = thalweg_base::ByteCount::kib(KIB);
}

fn acl_for(topic: &str) -> CreateAclsRequest {
    create_acl(&allow("ann", Write.on_topic(topic)))
}

#[test]
fn pipelined_acls_beyond_the_memory_are_refused_until_another_is_deleted() {
    let (mut broker, admin) = with_topics(Broker::start_with(2, limit_to::<12>));

    for number in 10..30 {
        broker.send(admin, &acl_for(&format!("t{number}")), 3);
    }

    let codes =
        (10..30).map(|_| broker.reply::<CreateAclsRequest>(admin, 3).1.results[0].error_code);
    let codes: Vec<i16> = codes.collect();
    assert!(codes.starts_with(&[0; 4]), "{codes:?}");
    assert!(codes.ends_with(&[REFUSED; 10]), "{codes:?}");
    broker.revoke(admin, "ann", Write.on_topic("t10"));
    broker.grant(admin, "ann", Write.on_topic("t29"));
}

#[test]
fn stored_entries_beyond_the_memory_are_loaded_and_can_be_changed_and_deleted() {
    let (mut broker, admin) = secured(2);
    let quota = |user, rate| quota_of(user, &["consumer_byte_rate"], Some(rate));
    broker.grant(admin, "ann", Write.on_topic("a"));
    broker.call(admin, &quota("ann", 1e6), 1);

    broker.world.crash(true);
    broker.change = limit_to::<1>;
    broker.boot(2);

    let (admin, ann) = (broker.session("admin"), broker.session("ann"));
    assert_eq!(broker.produce(ann, "a", 0, b"x").error_code, 0);
    for (user, topic, expected) in [("ann", "a", 0), ("new", "b", REFUSED)] {
        let codes = [
            broker.call(admin, &acl_for(topic), 3).results[0].error_code,
            broker
                .call(admin, &set_user(user, "other", 4_096), 0)
                .results[0]
                .error_code,
            broker.call(admin, &quota(user, 2e6), 1).entries[0].error_code,
        ];
        assert_eq!(codes, [expected; 3], "{user}");
    }
    broker.revoke(admin, "ann", Write.on_topic("a"));
}
