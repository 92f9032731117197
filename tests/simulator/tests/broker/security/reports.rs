//! What shards report about users: their connections, throttling and denials.

use super::*;
use crate::observer::Observer;
use thalweg_base::limits::DENIALS_PER_SECOND_MAX;

#[test]
fn denials_are_reported_without_repetitions_and_up_to_a_limit_per_second() {
    let (mut broker, _) = secured(1);
    let (mut observer, ann) = (Observer::of(&mut broker), broker.session("ann"));

    (0..3).for_each(|_| _ = broker.produce(ann, "a", 0, b"x"));
    let [denial] = &observer.watch(&mut broker, 2).denials[..] else {
        panic!("{observer:?}");
    };
    let found = [
        &*denial.user,
        &denial.host,
        denial.operation,
        denial.resource_type,
    ];
    assert_eq!(found, ["ann", "127.0.0.1", "Write", "Topic"]);
    assert_eq!(denial.resource, "a");

    let mut request = produce_of("a", 0, -1, batch_of(b"x"));
    for number in 0..3 * DENIALS_PER_SECOND_MAX {
        let other = produce_of(&format!("t{number}"), 0, -1, batch_of(b"x"));
        request.topic_data.extend(other.topic_data);
    }
    broker.call(ann, &request, 9);
    let denials = &observer.watch(&mut broker, 2).denials;
    assert_eq!(denials.len(), 1 + DENIALS_PER_SECOND_MAX);
}

#[test]
fn a_connection_is_reported_after_its_login_and_while_it_is_throttled() {
    let (mut broker, admin) = secured(1);
    let request = quota_of("admin", &["producer_byte_rate"], Some(1_000.0));
    assert_eq!(broker.call(admin, &request, 1).entries[0].error_code, 0);
    let (mut observer, socket) = (Observer::of(&mut broker), broker.connect());
    broker.call(socket, &ApiVersionsRequest::default(), 0);
    assert!(observer.watch(&mut broker, 2).clients.is_empty());

    broker.log_in(socket, "admin");
    let request = produce_of("a", 0, 1, batch_of(&[0; 16_000]));
    let pause_ms = broker.call(socket, &request, 9).throttle_time_ms as u64;

    let mut throttled_ms = |seconds| {
        let client = observer.watch(&mut broker, seconds).clients.values().next();
        let client = client.expect("it is reported");
        assert_eq!(&*client.user, "admin");
        client.counts[thalweg_base::client_activity::Count::ThrottledMs]
    };
    assert!((2_000..=3_100).contains(&throttled_ms(3)));
    assert!(throttled_ms(20).abs_diff(pause_ms) < 50, "{pause_ms}");
}
