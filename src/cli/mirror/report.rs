//! The output and the exit codes of the mirror's commands.

use serde_json::{Value, json};

use crate::arguments::Output;
use crate::table::Table;
use crate::{Failure, print_line};
use thalweg_base::Quoted;
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_mirror::{
    CheckReport, Moved, Promoted, Side, Status, TopicState, TopicStatus, Verdict, Verification,
    some_of,
};

fn print(output: Output, lines: Vec<String>, json: Value) -> Result<(), Failure> {
    match output {
        Output::Text => print_line(lines.join("\n")),
        Output::Json => print_line(json),
    }
}

fn labelled<'a>(label: &'a str, texts: &'a [String]) -> impl Iterator<Item = String> + 'a {
    texts.iter().map(move |text| format!("{label}{text}"))
}

fn not_mirrored(topics: &[std::sync::Arc<str>]) -> Option<String> {
    (!topics.is_empty()).then(|| format!("Not mirrored: {}.", some_of(topics)))
}

pub fn check(report: &CheckReport, output: Output) -> Result<u8, Failure> {
    let CheckReport {
        topics,
        partitions,
        offsets,
        groups,
        problems,
        warnings,
    } = report;
    let mut lines = vec![format!(
        "Topics: {topics}. Partitions: {partitions}. Offsets: {offsets}. Groups: {groups}."
    )];
    lines.extend(labelled("problem: ", problems).chain(labelled("warning: ", warnings)));
    lines.push(match problems.len() {
        0 => "No problem was found.".to_owned(),
        count => format!("Problems that the move would meet: {count}."),
    });
    let json = json!({
        "topics": topics, "partitions": partitions, "offsets": offsets, "groups": groups,
        "problems": problems, "warnings": warnings,
    });
    print(output, lines, json).map(|()| u8::from(!problems.is_empty()))
}

pub fn status(status: &Status, output: Output) -> Result<(), Failure> {
    let mut table = Table::new(&["TOPIC", "STATE", "LAG", "NOTE"]);
    for topic in &status.topics {
        let unknown = if topic.state == TopicState::Promoted {
            "-"
        } else {
            "unknown"
        };
        let lag = topic.lag.map_or(unknown.to_owned(), |it| it.to_string());
        table.row(vec![
            topic.name.to_string(),
            topic.state.name().to_owned(),
            lag,
            note(topic),
        ]);
    }
    let (copied, moved) = (status.copied_groups.len(), status.moved_groups.len());
    let mut lines = match status.topics.is_empty() {
        true => vec!["The target has no copies; `thalweg mirror run` makes them.".to_owned()],
        false => vec![
            table.to_string(),
            format!("Groups: {copied} copied, {moved} moved."),
        ],
    };
    lines.extend(not_mirrored(&status.uncopied));
    lines.extend(labelled("error: ", &status.errors));
    lines.extend(
        status
            .source_error
            .iter()
            .map(|it| format!("The lag is unknown: {it}")),
    );
    if !status.is_measured && !status.topics.is_empty() {
        lines.push("The lag is what the mirror last reported; --from measures it now.".to_owned());
    }
    let topics = status.topics.iter().map(|it| {
        json!({
            "topic": &*it.name, "state": it.state.name(), "lag": it.lag, "reason": it.reason,
            "backup": it.is_backup, "unverified_partitions": it.unverified,
            "reported_ms": it.reported_ms,
        })
    });
    let json = json!({
        "topics": Vec::from_iter(topics), "caught_up": status.is_caught_up(),
        "measured": status.is_measured, "source_error": status.source_error,
        "not_mirrored": status.uncopied, "copied_groups": status.copied_groups,
        "moved_groups": status.moved_groups, "errors": status.errors,
    });
    print(output, lines, json)
}

fn note(topic: &TopicStatus) -> String {
    let is_unverified = topic.unverified > 0 && topic.state != TopicState::Promoted;
    let notes = [
        topic.is_backup.then(|| "backup".to_owned()),
        is_unverified.then(|| format!("{} compacted partitions to verify", topic.unverified)),
        topic.reason.clone(),
    ];
    Vec::from_iter(notes.into_iter().flatten()).join("; ")
}

fn result_of(verdict: &Verdict) -> &'static str {
    match (
        verdict.differences.is_empty(),
        verdict.unverified.is_empty(),
    ) {
        (false, _) => "different",
        (true, false) => "unverified",
        (true, true) => "equal",
    }
}

pub fn verification(verification: &Verification, output: Output) -> Result<u8, Failure> {
    let topics = verification
        .topics
        .iter()
        .map(|(name, it)| (&**name, "records", it));
    let (groups, access) = (&verification.groups, &verification.access);
    let others = [
        ("Groups", "offsets", groups),
        ("ACLs and quotas", "entries", access),
    ];
    let is_empty = |it: &Verdict| it.equal == 0 && it.is_equal() && it.notes.is_empty();
    let mut lines = Vec::new();
    for (name, unit, verdict) in topics.chain(others.into_iter().filter(|it| !is_empty(it.2))) {
        lines.push(format!(
            "{name}: {} ({} {unit} match)",
            result_of(verdict),
            verdict.equal
        ));
        lines.extend(labelled("  different: ", &verdict.differences));
        lines.extend(labelled("  unverified: ", &verdict.unverified));
        lines.extend(labelled("  note: ", &verdict.notes));
    }
    lines.extend(not_mirrored(&verification.uncopied));
    let (code, result, summary) = match (verification.has_differences(), verification.is_equal()) {
        (true, _) => (FAILED, "different", "The sides differ."),
        (false, false) => (TRY_AGAIN, "unverified", "Not everything could be compared."),
        (false, true) => (0, "equal", "The copies equal the source."),
    };
    lines.push(summary.to_owned());
    let json_of = |verdict: &Verdict| {
        json!({
            "result": result_of(verdict), "equal": verdict.equal,
            "differences": verdict.differences, "unverified": verdict.unverified,
            "notes": verdict.notes,
        })
    };
    let topics = verification
        .topics
        .iter()
        .map(|(name, it)| (name.to_string(), json_of(it)));
    let json = json!({
        "result": result, "topics": Value::Object(topics.collect()), "access": json_of(access),
        "groups": json_of(groups), "not_mirrored": verification.uncopied,
    });
    print(output, lines, json).map(|()| code)
}

pub fn moved(groups: &[Moved], to: Side) -> Result<u8, Failure> {
    if groups.is_empty() {
        print_line("No group has offsets to move.")?;
    }
    for Moved { group, offsets } in groups {
        let name = Quoted(group);
        if offsets.is_empty() {
            print_line(format_args!("The group {name} has already moved to {to}."))?;
            continue;
        }
        let mut table = Table::new(&["TOPIC", "PARTITION", "OFFSET"]);
        for (topic, partition, offset) in offsets {
            table.row(vec![
                topic.to_string(),
                partition.to_string(),
                offset.to_string(),
            ]);
        }
        print_line(format_args!(
            "{table}\nThe group {name} has moved; start it on {to}."
        ))?;
    }
    Ok(0)
}

pub fn promoted(topics: &[Promoted]) -> Result<u8, Failure> {
    for Promoted {
        name,
        ends,
        was_promoted,
        notes,
        ..
    } in topics
    {
        let verb = if *was_promoted {
            "was already promoted"
        } else {
            "is promoted"
        };
        let mut lines = vec![format!("{name} {verb}, at offsets {}.", some_of(ends))];
        lines.extend(labelled("  ", notes));
        print_line(lines.join("\n"))?;
    }
    Ok(u8::from(topics.iter().any(|it| it.has_later_writes)))
}

pub fn restart(deleted: &[String], is_confirmed: bool) -> Result<u8, Failure> {
    let list = Vec::from_iter(labelled("  ", deleted)).join("\n");
    if is_confirmed {
        let next = "`thalweg mirror run` copies the topics again.";
        return print_line(format_args!("Deleted:\n{list}\n{next}")).map(|()| 0);
    }
    print_line(format_args!("This would delete:\n{list}"))?;
    Err(Failure::failed(
        "nothing was deleted. The target may be the last to have some of these records; save \
         them with `thalweg consume`, and add --yes",
    ))
}
