//! A custom codec for Raft messages and entries, so that peer input reaches no third-party decoder.

use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};

use super::Voters;
use super::bytes::{In, Out};

/// The message types allowed between nodes. Raft's local message types are excluded.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

const ENTRIES: [EntryType; 2] = [EntryType::EntryNormal, EntryType::EntryConfChangeV2];

pub fn write_entry(entry: &Entry, out: &mut Out) {
    let kind = ENTRIES
        .iter()
        .position(|kind| *kind == entry.get_entry_type());
    out.u8(kind.unwrap_or(0) as u8);
    out.u64(entry.term);
    out.u64(entry.index);
    out.bytes(&entry.data);
    out.bytes(&entry.context);
}

pub fn read_entry(bytes: &mut In<'_>) -> Option<Entry> {
    let mut entry = Entry::default();
    entry.set_entry_type(*ENTRIES.get(usize::from(bytes.u8()?))?);
    entry.term = bytes.u64()?;
    entry.index = bytes.u64()?;
    entry.data = bytes.bytes()?.to_vec().into();
    entry.context = bytes.bytes()?.to_vec().into();
    Some(entry)
}

pub fn write_entries(entries: &[Entry], out: &mut Out) {
    out.u32(entries.len() as u32);
    entries.iter().for_each(|entry| write_entry(entry, out));
}

pub fn read_entries(bytes: &mut In<'_>) -> Option<Vec<Entry>> {
    (0..bytes.u32()?).map(|_| read_entry(bytes)).collect()
}

/// Encodes a Raft message. Returns `None` for a local message type.
pub fn encode(message: &Message) -> Option<Vec<u8>> {
    let kind = KINDS
        .iter()
        .position(|kind| *kind == message.get_msg_type())?;
    let mut out = Out::default();
    out.u8(kind as u8);
    out.u64(message.term);
    out.u64(message.log_term);
    out.u64(message.index);
    out.u64(message.commit);
    out.u64(message.commit_term);
    out.u8(u8::from(message.reject));
    out.u64(message.reject_hint);
    out.bytes(&message.context);
    write_entries(&message.entries, &mut out);
    if message.get_msg_type() == MessageType::MsgSnapshot {
        let snapshot = message.get_snapshot();
        let header = snapshot.get_metadata();
        out.u64(header.index);
        out.u64(header.term);
        Voters::of(header.get_conf_state()).write(&mut out);
        out.bytes(&snapshot.data);
    }
    Some(out.0)
}

/// Decodes a Raft message, leaving sender and receiver unset. Returns `None` if it is malformed.
pub fn decode(bytes: &[u8]) -> Option<Message> {
    let mut bytes = In(bytes);
    let mut message = Message::default();
    let kind = *KINDS.get(usize::from(bytes.u8()?))?;
    message.set_msg_type(kind);
    message.term = bytes.u64()?;
    message.log_term = bytes.u64()?;
    message.index = bytes.u64()?;
    message.commit = bytes.u64()?;
    message.commit_term = bytes.u64()?;
    message.reject = bytes.u8()? != 0;
    message.reject_hint = bytes.u64()?;
    message.context = bytes.bytes()?.to_vec().into();
    message.set_entries(read_entries(&mut bytes)?.into());
    if kind == MessageType::MsgSnapshot {
        let mut snapshot = Snapshot::default();
        let header = snapshot.mut_metadata();
        header.index = bytes.u64()?;
        header.term = bytes.u64()?;
        header.set_conf_state(Voters::read(&mut bytes)?.state());
        snapshot.data = bytes.bytes()?.to_vec().into();
        message.set_snapshot(snapshot);
    }
    bytes.end()?;
    Some(message)
}
