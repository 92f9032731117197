//! The `uniform` assignor: the members' numbers of partitions are as even as their subscriptions
//! allow. Partitions move only to make them more even: first between subscribers of one topic, then
//! along `chains` of members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use uuid::Uuid;

use super::{Reader, chains, readers_of};
use crate::groups::topics::Partitions;

/// Rounds over all topics in which shares are made equal. Members with the same topics need one or
/// two; each round leaves them more equal than it found them.
const ROUNDS_MAX: usize = 16;

pub fn assign(readers: &[Reader<'_>], counts: &BTreeMap<Uuid, u32>) -> Vec<Partitions> {
    let by_topic = readers_of(readers);
    let (mut shares, mut free) = keep(readers, counts, &by_topic);
    let mut sizes: Vec<usize> = shares.iter().map(size).collect();
    // What few can have is given out first: then the others can still make up for it.
    let mut topics: Vec<(&Uuid, &Vec<usize>)> = by_topic.iter().collect();
    topics.sort_by_key(|(_, own)| own.len());
    for (topic, own) in &topics {
        let free = free.remove(*topic).unwrap_or_default();
        if free.is_empty() {
            continue;
        }
        let least = own.iter().map(|place| Reverse((sizes[*place], *place)));
        let mut least: BinaryHeap<_> = least.collect();
        for number in free {
            if let Some(Reverse((_, place))) = least.pop() {
                shares[place].entry(**topic).or_default().insert(number);
                sizes[place] += 1;
                least.push(Reverse((sizes[place], place)));
            }
        }
    }
    // Who has more than a fair share gives first: then nobody gives in one topic and takes in
    // another.
    let mut enough = sizes.iter().sum::<usize>().div_ceil(sizes.len().max(1));
    for _ in 0..ROUNDS_MAX {
        let moved = topics
            .iter()
            .map(|(topic, own)| even_out(**topic, own, enough, &mut shares, &mut sizes));
        if moved.sum::<usize>() == 0 && enough == 0 {
            break;
        }
        enough = 0;
    }
    chains::balance(&by_topic, &mut shares, &mut sizes);
    shares
}

fn size(share: &Partitions) -> usize {
    share.values().map(|numbers| numbers.len()).sum()
}

/// What the members keep at first, and by topic what nobody has.
fn keep(
    readers: &[Reader<'_>],
    counts: &BTreeMap<Uuid, u32>,
    by_topic: &BTreeMap<Uuid, Vec<usize>>,
) -> (Vec<Partitions>, BTreeMap<Uuid, Vec<i32>>) {
    let count = |topic: &Uuid| counts.get(topic).copied().unwrap_or(0) as usize;
    let mut taken: BTreeMap<Uuid, Vec<bool>> = by_topic
        .keys()
        .map(|topic| (*topic, vec![false; count(topic)]))
        .collect();
    let mut shares = Vec::with_capacity(readers.len());
    for reader in readers {
        let mut share = Partitions::new();
        for (topic, numbers) in reader.held {
            let Some(taken) = taken.get_mut(topic) else {
                continue;
            };
            if !reader.topics.contains(topic) {
                continue;
            }
            let mut is_first = |number: &i32| {
                let place = usize::try_from(*number).ok();
                let place = place.and_then(|place| taken.get_mut(place));
                place.is_some_and(|taken| !std::mem::replace(taken, true))
            };
            let kept: BTreeSet<i32> = numbers.iter().copied().filter(|it| is_first(it)).collect();
            if !kept.is_empty() {
                share.insert(*topic, kept);
            }
        }
        shares.push(share);
    }
    let free = taken.into_iter().map(|(topic, taken)| {
        let free = taken.iter().enumerate().filter(|(_, taken)| !**taken);
        (topic, free.map(|(number, _)| number as i32).collect())
    });
    (shares, free.collect())
}

/// Moves partitions of a topic from those of its readers who have most, and more than `enough`, to
/// those who have least. Returns how many.
fn even_out(
    topic: Uuid,
    own: &[usize],
    enough: usize,
    shares: &mut [Partitions],
    sizes: &mut [usize],
) -> usize {
    let has_some = |place: &&usize| shares[**place].contains_key(&topic);
    let givers = own.iter().filter(has_some);
    let mut givers: BinaryHeap<_> = givers.map(|place| (sizes[*place], *place)).collect();
    let takers = own.iter().map(|place| Reverse((sizes[*place], *place)));
    let mut takers: BinaryHeap<_> = takers.collect();
    let mut moved = 0;
    while let (Some((most, from)), Some(Reverse((least, to)))) = (givers.pop(), takers.pop()) {
        // The size of who has given or taken has changed since it was put here.
        if most != sizes[from] {
            takers.push(Reverse((least, to)));
            continue;
        }
        if least != sizes[to] {
            givers.push((most, from));
            continue;
        }
        if most <= enough.max(least + 1) {
            break;
        }
        let numbers = shares[from].get_mut(&topic);
        let Some(number) = numbers.and_then(|numbers| numbers.pop_last()) else {
            takers.push(Reverse((least, to)));
            continue;
        };
        match shares[from].get(&topic).is_some_and(|rest| rest.is_empty()) {
            true => drop(shares[from].remove(&topic)),
            false => givers.push((most - 1, from)),
        }
        shares[to].entry(topic).or_default().insert(number);
        (sizes[from], sizes[to]) = (most - 1, least + 1);
        takers.push(Reverse((least + 1, to)));
        takers.push(Reverse((most - 1, from)));
        moved += 1;
    }
    moved
}
