//! A group without members, which is reset and deleted on the source while it is copied.

use super::client::Client;
use super::consumers::committed_offsets;
use super::ledger::ORDERS;
use super::world::{NEW, OLD, Shared, Task};
use simulator::broker::groups::commit_of;
use thalweg_client::requests::delete_group;

pub const GROUP_RESET: &str = "admin: group reset";
pub const GROUP_DELETED: &str = "admin: group deleted";
const GROUP: &str = "audit";

pub fn start(shared: &Shared) -> Task {
    shared.spawn(async |shared, stop| {
        let mut client = Client::new(&shared, OLD);
        while !stop.is_set() {
            if shared.one_in(4) {
                let request = delete_group(GROUP);
                client
                    .call_coordinator((0, GROUP), (&request, 2), |it| it.results[0].error_code)
                    .await;
                shared.event(GROUP_DELETED, GROUP);
            } else {
                let end = shared.with(|world| {
                    let partitions = &world.ledger.named(ORDERS).partitions;
                    partitions.get(&0).map_or(0, |it| it.acknowledged_end)
                });
                let offset = shared.below(end as u64 + 1) as i64;
                commit(&mut client, GROUP, ORDERS, offset).await;
                shared.event(GROUP_RESET, offset);
            }
            shared.sleep_up_to(1_500).await;
        }
    })
}

/// Commits an offset of partition 0. The request may fail.
pub async fn commit(client: &mut Client, group: &str, topic: &str, offset: i64) {
    let request = commit_of(group, topic, &[(0, offset)]);
    client
        .call_coordinator((0, group), (&request, 7), |it| {
            it.topics[0].partitions[0].error_code
        })
        .await;
}

/// Fails unless the target has the source's offset. A deletion is not copied.
pub async fn compare(shared: &Shared) -> Result<(), String> {
    let read = async |site| committed_offsets(&mut Client::new(shared, site), GROUP).await;
    match read(OLD).await.zip(read(NEW).await) {
        Some((source, target)) if source == target || source[0] < 0 => Ok(()),
        found => Err(format!("{GROUP} is at {found:?}")),
    }
}
