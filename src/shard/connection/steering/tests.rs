use super::*;

const OWNER: ShardId = ShardId(1);
const OTHER: ShardId = ShardId(0);
const IDLE: [f64; 3] = [0.0; 3];

/// A connection, and the shard that serves it.
struct Steered {
    steering: Steering,
    local: ShardId,
    now: Ticks,
}

impl Steered {
    fn on(local: ShardId) -> Self {
        Self {
            steering: Steering::default(),
            local,
            now: Ticks(0),
        }
    }

    fn request(&mut self, owner: ShardId, loads: &mut CoreLoads) {
        let request = RoutedRequest {
            owner,
            local: self.local,
            connections: 8,
            at: self.now,
        };
        if let Some(target) = self.steering.note(request, loads) {
            self.steering.migrated(self.now);
            self.local = target;
        }
    }

    /// Sends a full window of requests for `OWNER`, and returns where the connection is then.
    fn shard_after_window(&mut self, loads: [f64; 3]) -> ShardId {
        (0..STEERING_REQUESTS).for_each(|_| self.request(OWNER, &mut CoreLoads::fixed(&loads)));
        self.local
    }
}

#[test]
fn a_connection_migrates_after_a_full_window_of_requests_for_one_other_shard() {
    let (mut connection, mut loads) = (Steered::on(OTHER), CoreLoads::fixed(&IDLE));
    (1..STEERING_REQUESTS).for_each(|_| connection.request(OWNER, &mut loads));
    assert_eq!(connection.local, OTHER);

    connection.request(OWNER, &mut loads);

    assert_eq!(connection.local, OWNER);
}

#[test]
fn a_connection_migrates_to_an_owner_again_only_after_the_steering_wait() {
    let mut connection = Steered::on(OTHER);
    connection.steering.migrated(Ticks(1));

    let shards = [0, 1].map(|start| {
        connection.now = Ticks(start) + STEERING_WAIT;
        connection.shard_after_window(IDLE)
    });

    assert_eq!(shards, [OTHER, OWNER]);
}

#[test]
fn a_connection_with_mixed_requests_stays() {
    let (mut connection, mut loads) = (Steered::on(OTHER), CoreLoads::fixed(&IDLE));

    for count in 0..1_000 {
        // One request in eight is local.
        connection.request(if count % 8 == 0 { OTHER } else { OWNER }, &mut loads);
        assert_eq!(connection.local, OTHER);
    }
}

#[test]
fn a_connection_does_not_migrate_to_a_busy_owner() {
    let shard = |owner| Steered::on(OTHER).shard_after_window([0.6, owner, 0.0]);

    assert_eq!([0.7, 0.8].map(shard), [OWNER, OTHER]);
}

#[test]
fn a_busy_owner_hands_a_connection_to_the_idlest_core_if_that_has_time() {
    let loads = [[0.3, 0.9, 0.1], [0.5, 0.9, 0.6], [0.0, 0.7, 0.0]];

    let shards = loads.map(|it| Steered::on(OWNER).shard_after_window(it));

    assert_eq!(shards, [ShardId(2), OWNER, OWNER]);
}

#[test]
fn one_sample_moves_only_as_many_connections_as_relieve_the_owner() {
    let mut loads = CoreLoads::fixed(&[0.0, 1.0, 0.0]);

    let shards = [(); 8].map(|()| {
        let mut connection = Steered::on(OWNER);
        (0..STEERING_REQUESTS).for_each(|_| connection.request(OWNER, &mut loads));
        connection.local.0
    });

    assert_eq!(shards, [0, 2, 2, 1, 1, 1, 1, 1]);
}

#[test]
fn a_connection_that_has_left_neither_hops_on_nor_returns_while_the_load_lasts() {
    let mut connection = Steered::on(OWNER);
    assert_eq!(connection.shard_after_window([0.0, 0.9, 0.1]), OTHER);

    assert_eq!(connection.shard_after_window([0.9, 0.5, 0.0]), OTHER);
    connection.now = Ticks(0) + STEERING_WAIT;
    assert_eq!(connection.shard_after_window([0.5, 0.5, 0.0]), OTHER);

    assert_eq!(connection.shard_after_window([0.3, 0.3, 0.0]), OWNER);
}
