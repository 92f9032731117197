use super::*;
use crate::config::address::Listener;
use thalweg_admin::{BrokerConfig, BrokerKey, ListenerKey};
use thalweg_base::Span;
const SECOND: u64 = Span::seconds(1).0;

fn config(values: &[(&str, &str)]) -> QuotaConfig {
    let mut fixed = BrokerConfig::default();
    for (name, value) in values {
        match ListenerKey::read(name) {
            Some(of) => fixed.set_for_listener(&of, value),
            None => fixed.set(BrokerKey::find(name).expect("a key"), value),
        }
        .expect("a value");
    }
    let mut addresses = Addresses::of_one("a", 1);
    addresses.listeners.push(Listener {
        id: ListenerId(1),
        name: "INSIDE".to_owned(),
        ..addresses.listeners[0].clone()
    });
    QuotaConfig::new(InForce::fixed(&fixed), &addresses)
}

fn quotas(values: &[(&str, &str)]) -> ConnectionQuotas {
    ConnectionQuotas::new(config(values))
}

fn at(listener: u32, last: u8) -> QuotaKey {
    QuotaKey {
        ip: IpAddr::from([10, 0, 0, last]),
        listener: ListenerId(listener),
        is_tls: false,
    }
}

fn from(last: u8) -> QuotaKey {
    at(0, last)
}

impl ConnectionQuotas {
    /// Enqueues and dequeues one connection. All queues must be empty.
    fn admit(&mut self, key: QuotaKey) -> Result<(), QuotaError> {
        self.arrive(0, key).expect("the queue has space");
        let (pending, result) = self.dequeue(Ticks(0)).expect("the queue was empty");
        assert_eq!(pending.key, key);
        result
    }

    fn arrive(&mut self, number: u64, key: QuotaKey) -> Result<(), QuotaError> {
        self.enqueue(PendingConnection {
            shard: ShardId::ZERO,
            connection: ConnectionId(number),
            key,
        })
    }
}

/// Returns the id of the next admitted connection, or the time to retry.
fn next(quotas: &mut ConnectionQuotas, now: u64) -> Result<u64, Option<u64>> {
    let next = quotas.dequeue(Ticks(now));
    let next = next.map(|(pending, _)| pending.connection.0);
    next.map_err(|at| at.map(|at| at.0))
}

#[test]
fn a_closed_connection_frees_quota_for_any_address() {
    let mut quotas = quotas(&[(MAX, "2")]);

    assert_eq!(quotas.admit(from(1)), Ok(()));
    assert_eq!(quotas.admit(at(1, 2)), Ok(()));
    assert_eq!(quotas.admit(from(3)), Err(QuotaError::Broker { max: 2 }));
    quotas.release(from(1));
    assert_eq!(quotas.admit(from(3)), Ok(()));
    assert_eq!(quotas.admit(from(1)), Err(QuotaError::Broker { max: 2 }));
}

#[test]
fn an_override_replaces_the_limit_per_ip() {
    let mut quotas = quotas(&[
        ("max.connections.per.ip", "1"),
        ("max.connections.per.ip.overrides", "10.0.0.2:2, 10.0.0.3:0"),
    ]);

    assert_eq!(quotas.admit(from(1)), Ok(()));
    assert_eq!(quotas.admit(at(1, 1)), Err(QuotaError::Ip { max: 1 }));
    assert_eq!(quotas.admit(from(2)), Ok(()));
    assert_eq!(quotas.admit(from(2)), Ok(()));
    assert_eq!(quotas.admit(from(2)), Err(QuotaError::Ip { max: 2 }));
    assert_eq!(quotas.admit(from(3)), Err(QuotaError::Ip { max: 0 }));
}

#[test]
fn a_full_listener_does_not_block_the_others() {
    let mut quotas = quotas(&[(MAX, "3"), ("listener.name.plaintext.max.connections", "1")]);

    assert_eq!(quotas.admit(from(1)), Ok(()));
    assert_eq!(quotas.admit(from(2)), Err(QuotaError::Listener { max: 1 }));
    assert_eq!(quotas.admit(at(1, 2)), Ok(()));
    assert_eq!(quotas.admit(at(1, 2)), Ok(()));
    assert_eq!(quotas.admit(at(1, 2)), Err(QuotaError::Broker { max: 3 }));
    quotas.release(from(1));
    assert_eq!(quotas.admit(from(2)), Ok(()));
}

#[test]
fn the_creation_rate_admits_connections_in_order_of_arrival() {
    let mut quotas = quotas(&[(RATE, "1")]);
    for number in 0..12 {
        let listener = number as u32 % 2;
        quotas
            .arrive(number, at(listener, 1))
            .expect("the queue has space");
    }

    for number in 0..10 {
        assert_eq!(next(&mut quotas, 5), Ok(number));
    }
    assert_eq!(next(&mut quotas, 5), Err(Some(5 + SECOND)));
    assert_eq!(next(&mut quotas, 4 + SECOND), Err(Some(5 + SECOND)));
    assert_eq!(next(&mut quotas, 5 + SECOND), Ok(10));
    assert_eq!(next(&mut quotas, 5 + 2 * SECOND), Ok(11));
    assert_eq!(next(&mut quotas, 5 + 2 * SECOND), Err(None));
}

#[test]
fn a_flood_at_a_rate_limited_listener_does_not_starve_another() {
    let rate = "listener.name.inside.max.connection.creation.rate";
    let mut quotas = quotas(&[(RATE, "4"), (rate, "1")]);
    for number in 0..20 {
        quotas
            .arrive(number, at(1, 1))
            .expect("the queue has space");
    }
    assert!((0..10).all(|number| next(&mut quotas, 0) == Ok(number)));
    assert_eq!(next(&mut quotas, 0), Err(Some(SECOND)));
    for number in 20..60 {
        quotas
            .arrive(number, at(0, 1))
            .expect("the queue has space");
    }

    // Of the broker's burst of 40 tokens, 30 are left.
    assert!((20..50).all(|number| next(&mut quotas, 0) == Ok(number)));
    assert_eq!(next(&mut quotas, 0), Err(Some(SECOND / 4)));
    assert_eq!(next(&mut quotas, SECOND / 4), Ok(50));
    assert_eq!(next(&mut quotas, SECOND), Ok(10));
    assert_eq!(next(&mut quotas, SECOND), Ok(51));
}

#[test]
fn the_brokers_rate_is_shared_round_robin_between_listeners() {
    let mut quotas = quotas(&[(RATE, "1")]);
    for number in 0..30 {
        quotas
            .arrive(number, at(0, 1))
            .expect("the queue has space");
    }
    assert!((0..10).all(|number| next(&mut quotas, 0) == Ok(number)));

    quotas.arrive(100, at(1, 1)).expect("the queue has space");

    assert_eq!(next(&mut quotas, SECOND), Ok(100));
    assert_eq!(next(&mut quotas, 2 * SECOND), Ok(10));
}

#[test]
fn a_refused_connection_neither_waits_nor_takes_a_token() {
    let mut quotas = quotas(&[(RATE, "1"), ("listener.name.inside.max.connections", "0")]);
    for number in 0..20 {
        quotas
            .arrive(number, at(1, 1))
            .expect("the queue has space");
        let refused = quotas.dequeue(Ticks(0)).map(|(_, result)| result);
        assert_eq!(refused, Ok(Err(QuotaError::Listener { max: 0 })));
    }

    assert!((0..10).all(|_| quotas.admit(from(1)).is_ok()));
    quotas.arrive(50, from(1)).expect("the queue has space");
    assert_eq!(next(&mut quotas, 0), Err(Some(SECOND)));
}

#[test]
fn a_queue_is_no_longer_than_clients_would_wait() {
    let mut quotas = quotas(&[("listener.name.plaintext.max.connection.creation.rate", "2")]);
    for number in 0..60 {
        quotas.arrive(number, from(1)).expect("the queue has space");
    }

    assert_eq!(
        quotas.arrive(60, from(1)),
        Err(QuotaError::Queue { max: 60 })
    );
    assert_eq!(quotas.arrive(61, at(1, 1)), Ok(()));
    assert_eq!(next(&mut quotas, 0), Ok(0));
    assert_eq!(quotas.arrive(62, from(1)), Ok(()));
}

#[test]
fn a_timer_is_set_only_if_it_fires_before_the_pending_one() {
    let mut quotas = quotas(&[]);

    assert_eq!(quotas.schedule(Ticks(50)), Some(Ticks(50)));
    assert_eq!(quotas.schedule(Ticks(50)), None);
    assert_eq!(quotas.schedule(Ticks(60)), None);
    assert_eq!(quotas.schedule(Ticks(20)), Some(Ticks(20)));
    quotas.timer_fired(Ticks(20));
    assert_eq!(quotas.schedule(Ticks(70)), Some(Ticks(70)));
    // The timer for 50 fires, although the timer for 20 superseded it.
    quotas.timer_fired(Ticks(50));
    assert_eq!(quotas.schedule(Ticks(70)), None);
}

#[test]
fn a_lower_limit_closes_no_connection() {
    let mut quotas = quotas(&[]);
    for _ in 0..3 {
        assert_eq!(quotas.admit(from(1)), Ok(()));
    }

    quotas.reconfigure(config(&[(MAX, "2")]));

    assert_eq!(quotas.admit(from(2)), Err(QuotaError::Broker { max: 2 }));
    quotas.release(from(1));
    quotas.release(from(1));
    assert_eq!(quotas.admit(from(2)), Ok(()));
}

#[test]
fn a_removed_listener_drops_its_count_and_the_others_keep_theirs() {
    let limits = [("listener.name.plaintext.max.connections", "1"), (MAX, "2")];
    let mut quotas = quotas(&limits);
    assert_eq!(quotas.admit(from(1)), Ok(()));
    assert_eq!(quotas.admit(at(1, 2)), Ok(()));
    let (mut without, mut other) = (config(&limits), config(&limits));
    without.listeners.pop();
    other.listeners[1].0 = ListenerId(2);

    quotas.reconfigure(without);
    assert_eq!(quotas.arrive(7, at(1, 2)), Err(QuotaError::ListenerClosed));
    assert_eq!(quotas.admit(from(1)), Err(QuotaError::Broker { max: 2 }));
    quotas.release(at(1, 2));
    assert_eq!(quotas.admit(from(3)), Err(QuotaError::Listener { max: 1 }));
    quotas.reconfigure(other);

    assert_eq!(quotas.admit(at(2, 2)), Ok(()));
    quotas.release(from(1));
    assert_eq!(quotas.admit(from(3)), Ok(()));
}

#[test]
fn connections_are_admitted_while_their_memory_fits_and_tls_takes_more() {
    let mut quotas = quotas(&[]);
    let is_tls = true;
    let (plain, tls) = (from(1), QuotaKey { is_tls, ..from(1) });
    let max = ByteCount(tls.bytes() + plain.bytes());
    quotas.bytes_max = max;

    assert_eq!(quotas.admit(tls), Ok(()));
    assert_eq!(quotas.admit(tls), Err(QuotaError::Memory { max }));
    assert_eq!(quotas.admit(plain), Ok(()));
    assert_eq!(quotas.admit(plain), Err(QuotaError::Memory { max }));
    quotas.release(tls);
    assert_eq!(quotas.admit(tls), Ok(()));
}
