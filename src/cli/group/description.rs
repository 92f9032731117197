//! Prints the description of a group of any type.

use serde_json::json;

use crate::table::{Table, cell};
use crate::{Failure, escape, print_line};
use thalweg_client::admin::groups::{GroupDescription, Member, Positions};
use thalweg_wire::membership::PartitionOf;

/// Returns the heading for a group's offsets. Share groups have start offsets, not committed ones.
pub(super) fn offset_name(is_shared: bool) -> &'static str {
    if is_shared { "start" } else { "committed" }
}

/// Returns the members assigned to a partition; a share group may have several.
fn owners<'a>(found: &'a GroupDescription, at: &PartitionOf) -> impl Iterator<Item = &'a Member> {
    let members = found.members.iter();
    members.filter(move |member| member.partitions.contains(at))
}

pub fn print(found: &GroupDescription, group: &str, positions: &Positions) -> Result<(), Failure> {
    let assignor = match found.assignor.as_str() {
        "" => "none",
        name => name,
    };
    print_line(escape::name(&format!(
        "Group: {group}  State: {}  Assignor: {assignor}  Members: {}",
        found.state,
        found.members.len()
    )))?;
    if positions.is_empty() && found.members.is_empty() {
        Ok(())
    } else {
        print_line(table(found, positions))
    }
}

/// Builds a row for each partition and assigned member, and one for each idle member.
fn table(found: &GroupDescription, positions: &Positions) -> Table {
    let offset = offset_name(found.is_shared);
    let mut headings = vec!["topic", "partition", offset, "end", "lag"];
    headings.extend(["member", "client", "host"]);
    if found.members.iter().any(|member| member.instance.is_some()) {
        headings.push("instance");
    }
    let mut table = Table::new(&headings);
    let mut row = |prefix: [String; 5], member: Option<&Member>| {
        let member = member.map(member_cells).unwrap_or_default();
        let cells = prefix.into_iter().chain(member);
        let cells = cells.map(|cell| if cell.is_empty() { "-".into() } else { cell });
        table.row(cells.take(headings.len()).collect());
    };
    for (at, position) in positions {
        let numbers = [position.offset, position.end, position.lag].map(cell);
        let [offset, end, lag] = numbers;
        let prefix = [at.0.clone(), at.1.to_string(), offset, end, lag];
        let mut owners = owners(found, at);
        row(prefix.clone(), owners.next());
        owners.for_each(|owner| row(prefix.clone(), Some(owner)));
    }
    let idle = found.members.iter().filter(|it| it.partitions.is_empty());
    idle.for_each(|member| row(Default::default(), Some(member)));
    table
}

pub fn print_json(
    found: &GroupDescription,
    group: &str,
    positions: &Positions,
) -> Result<(), Failure> {
    let offsets = positions.iter().map(|(at, position)| {
        json!({
            "topic": at.0,
            "partition": at.1,
            (offset_name(found.is_shared)): position.offset,
            "end": position.end,
            "lag": position.lag,
            "member": owners(found, at).next().map(|member| &member.id),
        })
    });
    print_line(json!({
        "group": group,
        "state": found.state,
        "assignor": found.assignor,
        "members": found.members,
        "offsets": offsets.collect::<Vec<_>>(),
    }))
}

/// Returns the member's table cells: member id, client id, host and instance id.
fn member_cells(member: &Member) -> [String; 4] {
    [
        member.id.clone(),
        member.client.clone(),
        member.host.trim_start_matches('/').to_owned(),
        member.instance.clone().unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_client::admin::groups::Position;

    fn member(id: &str, instance: Option<&str>, partitions: &[i32]) -> Member {
        let partitions = partitions.iter().map(|number| ("t".to_owned(), *number));
        Member {
            id: id.to_owned(),
            client: format!("{id}-app"),
            host: "/10.0.0.7".to_owned(),
            instance: instance.map(str::to_owned),
            partitions: partitions.collect(),
        }
    }

    fn rows(members: Vec<Member>) -> Vec<String> {
        let found = GroupDescription {
            kind: "classic",
            state: "Stable".to_owned(),
            assignor: String::new(),
            members,
            is_shared: false,
        };
        let position = Position {
            offset: Some(5),
            end: Some(9),
            lag: Some(4),
        };
        let positions = [0, 1].map(|number| (("t".to_owned(), number), position));
        let table = table(&found, &positions.into()).to_string();
        let rows = table.lines().map(|row| row.split_whitespace());
        rows.map(|row| row.collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn assigned_and_idle_members_are_shown_with_client_and_host() {
        let rows = rows(vec![member("a", None, &[0]), member("b", None, &[])]);

        let expected = [
            "topic partition committed end lag member client host",
            "t 0 5 9 4 a a-app 10.0.0.7",
            "t 1 5 9 4 - - -",
            "- - - - - b b-app 10.0.0.7",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn instance_ids_are_shown_if_the_group_has_static_members() {
        let rows = rows(vec![
            member("a", Some("one"), &[0]),
            member("b", None, &[0]),
        ]);

        let expected = [
            "topic partition committed end lag member client host instance",
            "t 0 5 9 4 a a-app 10.0.0.7 one",
            "t 0 5 9 4 b b-app 10.0.0.7 -",
            "t 1 5 9 4 - - - -",
        ];
        assert_eq!(rows, expected);
    }
}
