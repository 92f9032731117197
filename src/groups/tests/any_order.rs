//! Randomized requests, timeouts and write failures: `invariants` hold after every step, all state
//! transitions are valid, and every request gets exactly one response.

use std::collections::BTreeSet;

use super::*;

const WALKS: u64 = 200;
const STEPS_PER_WALK: u64 = 120;

/// Client-side state: the member ids and generations received, and the requests in flight.
#[derive(Default)]
struct Clients {
    members: Vec<(MemberId, i32)>,
    in_flight: BTreeSet<u64>,
}

#[test]
fn every_request_gets_exactly_one_response_in_any_order_of_events() {
    let mut random = Random::for_fuzz("groups in any order");
    let mut states = BTreeSet::new();
    for walk in 0..WALKS {
        let mut random = random.fork(walk);
        let mut world = World::with(|config| {
            config.initial_rebalance_delay_ms = 3_000 * random.below(2) as u32;
            config.members_max = 4;
        });
        let mut clients = Clients::default();

        for _ in 0..STEPS_PER_WALK {
            step(&mut world, &mut clients, &mut random);
            receive(&mut world, &mut clients);
            states.extend(world.groups.groups.values().map(|group| group.state.name()));
        }
        world.flush();
        // Expire all sessions, which ends any rebalance.
        world.advance_ms(3_600_000);
        receive(&mut world, &mut clients);

        assert!(
            clients.in_flight.is_empty(),
            "walk {walk}: no response to {:?}",
            clients.in_flight
        );
        let state = world.state();
        assert!(matches!(state, "Empty" | "gone"), "walk {walk}: {state}");
    }
    assert_eq!(states.len(), 5, "only seen: {states:?}");
}

/// Takes the responses, asserting that each matches a request in flight.
fn receive(world: &mut World, clients: &mut Clients) {
    for (caller, response) in std::mem::take(&mut world.responses) {
        assert!(
            clients.in_flight.remove(&caller.token),
            "unexpected response: {response:?}"
        );
        if let GroupResponse::Joined(joined) = response
            && !joined.member.is_empty()
        {
            clients.members.push((joined.member, joined.generation));
        }
    }
}

fn step(world: &mut World, clients: &mut Clients, random: &mut Random) {
    let recent = clients.members.len().min(6) as u64;
    let known = match recent {
        0 => ("".into(), -1),
        _ => clients.members[clients.members.len() - 1 - random.below(recent) as usize].clone(),
    };
    let (member, generation) = &known;
    let instance = [None, None, Some("one"), Some("two")][random.below(4) as usize];
    let protocols: &[&str] = match random.below(6) {
        0 => &["sticky", "range"],
        1 => &["sticky"],
        _ => &["range"],
    };
    let request = match random.below(24) {
        0..3 => join("", instance, protocols),
        3..8 => join(member, None, protocols),
        8 => join(member, instance, protocols),
        9..13 => {
            let recent = clients.members.iter().rev().take(6);
            let all = recent.map(|(id, _)| (id.clone(), assignment(id)));
            sync(member, *generation, all.collect())
        }
        13 => GroupRequest::Heartbeat(member_ref(member, None, *generation)),
        14 => leave(member, None),
        15 => leave("", instance.or(Some("one"))),
        16 => commit(member, *generation, "t", 5),
        17 => commit("", -1, "t", 6),
        18 => GroupRequest::Delete { group: "g".into() },
        19 => return advance_without_flush(world, random.below(2_000)),
        20 => return advance_without_flush(world, random.below(70_000)),
        21 => return world.complete_writes(Err(GroupError::NotAvailable)),
        _ => return world.flush(),
    };
    clients.in_flight.insert(world.send(request));
}

/// Advances the clock without completing writes.
fn advance_without_flush(world: &mut World, ms: u64) {
    world.set_time(world.now.ticks + Span::millis(ms));
    world.act(|groups, now, out| groups.wake(now, out));
}
