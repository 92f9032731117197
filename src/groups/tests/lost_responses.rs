//! Tests of consumers that miss a response, and repeat their heartbeat unchanged (KIP-848).

use super::consumer::{heartbeat, topic};
use super::*;

const EPOCH: i32 = 2;

/// Sends a heartbeat of member `b` without its subscription. Returns the response's assignment.
fn brief(world: &mut World, owned: Option<&[i32]>) -> Result<Option<Vec<i32>>, GroupError> {
    let mut request = heartbeat("b", EPOCH, owned.unwrap_or_default());
    request.owned = request.owned.filter(|_| owned.is_some());
    (request.topics, request.rebalance_timeout_ms) = (None, -1);
    let assigned = world.send_heartbeat(request)?.assigned;
    Ok(assigned.map(|it| it.into_values().flatten().collect()))
}

/// Returns a group in which `b` owns nothing, and has missed the response that gives it 2 and 3.
fn with_lost_addition() -> World {
    let mut world = World::new();
    topic(&mut world, 4);
    world.reconcile("a", 0, &[]);
    assert_eq!(world.reconcile("b", 0, &[]), (EPOCH, vec![]));
    assert_eq!(world.reconcile("a", 1, &[0, 1, 2, 3]), (1, vec![0, 1]));
    world.reconcile("a", 1, &[0, 1]);
    assert_eq!(brief(&mut world, None), Ok(Some(vec![2, 3])));
    world
}

#[test]
fn an_assignment_is_repeated_until_it_is_reported_and_then_never_again() {
    let mut world = with_lost_addition();

    assert_eq!(brief(&mut world, None), Ok(Some(vec![2, 3])));
    assert_eq!(brief(&mut world, Some(&[2])), Ok(Some(vec![2, 3])));
    world.fail_over();
    assert_eq!(brief(&mut world, None), Ok(Some(vec![2, 3])));

    assert_eq!(brief(&mut world, Some(&[2, 3])), Ok(None));
    world.fail_over();
    let records = world.log.len();
    assert_eq!(brief(&mut world, None), Ok(None));
    assert_eq!(world.log.len(), records);
}

#[test]
fn a_revocation_follows_the_report_of_the_addition_and_is_repeated_too() {
    let mut world = with_lost_addition();
    world.reconcile("c", 0, &[]);
    world.reconcile("d", 0, &[]);

    assert_eq!(brief(&mut world, None), Ok(Some(vec![2, 3])));
    world.fail_over();
    assert_eq!(brief(&mut world, None), Ok(Some(vec![2, 3])));

    assert_eq!(brief(&mut world, Some(&[2, 3])), Ok(Some(vec![2])));
    world.fail_over();
    assert_eq!(brief(&mut world, None), Ok(Some(vec![2])));
}

#[test]
fn a_deleted_topic_fences_only_a_member_that_has_not_confirmed_its_partitions() {
    let after_deletion = [None, Some(&[2, 3][..])].map(|report| {
        let mut world = with_lost_addition();
        brief(&mut world, report).expect("a member");
        world.groups.topics.remove("t");
        brief(&mut world, None)
    });

    let expected = [Err(GroupError::FencedMemberEpoch), Ok(Some(vec![]))];
    assert_eq!(after_deletion, expected);
}
