//! A group without members, which is reset, loses offsets and is deleted on the source while it is
//! copied.

use super::client::Client;
use super::consumers::committed_offsets;
use super::ledger::ORDERS;
use super::world::{NEW, OLD, Shared, Task};
use simulator::broker::groups::commit_of;
use simulator::broker::text;
use thalweg_client::requests;
use thalweg_wire::messages::GroupId;

pub const GROUP_RESET: &str = "admin: group reset";
pub const GROUP_DELETED: &str = "admin: group deleted";
pub const OFFSETS_DELETED: &str = "admin: offsets deleted";
const GROUP: &str = "audit";

pub fn start(shared: &Shared) -> Task {
    shared.spawn(async |shared, stop| {
        let mut client = Client::new(&shared, OLD);
        while !stop.is_set() {
            let partition = shared.below(2) as i32;
            match shared.below(8) {
                0 | 1 => delete(&mut client).await,
                2 => delete_offsets(&mut client, GROUP, &[partition]).await,
                3 => delete_offsets(&mut client, GROUP, &[0, 1]).await,
                _ => {
                    let end = shared.with(|world| {
                        let partitions = &world.ledger.named(ORDERS).partitions;
                        partitions
                            .get(&partition)
                            .map_or(0, |it| it.acknowledged_end)
                    });
                    let offset = shared.below(end as u64 + 1) as i64;
                    commit(&mut client, GROUP, (partition, offset)).await;
                    shared.event(GROUP_RESET, offset);
                }
            }
            shared.sleep_up_to(1_500).await;
        }
    })
}

/// Deletes the group. The request may fail.
async fn delete(client: &mut Client) {
    let request = requests::delete_group(GROUP);
    client
        .call_coordinator((0, GROUP), (&request, 2), |it| it.results[0].error_code)
        .await;
    client.shared.event(GROUP_DELETED, GROUP);
}

/// Deletes a group's offsets in partitions of `ORDERS`. The request may fail.
pub async fn delete_offsets(client: &mut Client, group: &str, partitions: &[i32]) {
    let request = requests::delete_offsets(
        GroupId(text(group)),
        partitions.iter().map(|it| (ORDERS, *it)),
    );
    client
        .call_coordinator((0, group), (&request, 0), |it| it.error_code)
        .await;
    client
        .shared
        .event(OFFSETS_DELETED, format_args!("{group} {partitions:?}"));
}

/// Commits an offset in a partition of `ORDERS`. The request may fail.
pub async fn commit(client: &mut Client, group: &str, position: (i32, i64)) {
    let request = commit_of(group, ORDERS, &[position]);
    client
        .call_coordinator((0, group), (&request, 7), |it| {
            it.topics[0].partitions[0].error_code
        })
        .await;
}

/// Fails unless the target has the source's offsets. A group without any may be deleted, which is
/// not copied.
pub async fn compare(shared: &Shared) -> Result<(), String> {
    let read = async |site| committed_offsets(&mut Client::new(shared, site), GROUP).await;
    match read(OLD).await.zip(read(NEW).await) {
        Some((old, new)) if old == new || old == [-1, -1] => Ok(()),
        found => Err(format!("{GROUP} is at {found:?}")),
    }
}
