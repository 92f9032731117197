//! The bodies of the frames that measure lag: one entry per partition, without a count.

use bytes::{Buf, BufMut, TryGetError};

use thalweg_base::{ShardId, WallMs};
use thalweg_journal::{ChangedStreams, Generation, StreamId};
use thalweg_log::{Backlog, BacklogQuery, LeaderEpoch, Offset};

pub fn put_queries(mut frame: Vec<u8>, shard: ShardId, queries: &[BacklogQuery]) -> Vec<u8> {
    frame.put_u16(shard.0);
    for query in queries {
        frame.put_u64(query.stream.0);
        frame.put_i64(query.offset.0);
        frame.put_u8(u8::from(query.is_repeated));
    }
    frame
}

pub fn take_queries(mut body: &[u8]) -> Result<(ShardId, Vec<BacklogQuery>), TryGetError> {
    let (shard, mut queries) = (ShardId(body.try_get_u16()?), Vec::new());
    while !body.is_empty() {
        queries.push(BacklogQuery {
            stream: StreamId(body.try_get_u64()?),
            offset: Offset(body.try_get_i64()?),
            is_repeated: body.try_get_u8()? == 1,
        });
    }
    Ok((shard, queries))
}

/// Appends the answers. A byte before each, and before each optional field, is 1 if it is present.
pub fn put_backlogs(mut frame: Vec<u8>, backlogs: &[Option<Backlog>]) -> Vec<u8> {
    for backlog in backlogs {
        frame.put_u8(u8::from(backlog.is_some()));
        let Some(backlog) = backlog else { continue };
        frame.put_i32(backlog.epoch.0);
        frame.put_i64(backlog.log_start.0);
        frame.put_i64(backlog.start.0);
        frame.put_i64(backlog.end.0);
        put_optional(&mut frame, backlog.records_end.map(|end| end.0));
        put_optional(&mut frame, backlog.oldest.map(|time| time.0));
        put_optional(&mut frame, backlog.held_by);
    }
    frame
}

pub fn take_backlogs(mut body: &[u8]) -> Result<Vec<Option<Backlog>>, TryGetError> {
    let mut backlogs = Vec::new();
    while !body.is_empty() {
        backlogs.push(match body.try_get_u8()? {
            1 => Some(Backlog {
                epoch: LeaderEpoch(body.try_get_i32()?),
                log_start: Offset(body.try_get_i64()?),
                start: Offset(body.try_get_i64()?),
                end: Offset(body.try_get_i64()?),
                records_end: take_optional(&mut body)?.map(Offset),
                oldest: take_optional(&mut body)?.map(WallMs),
                held_by: take_optional(&mut body)?,
            }),
            _ => None,
        });
    }
    Ok(backlogs)
}

/// Appends nothing for `None`. Otherwise the next generation, and a 1 if the streams follow.
pub fn put_changes(mut frame: Vec<u8>, changes: Option<&ChangedStreams>) -> Vec<u8> {
    if let Some(ChangedStreams { next, streams }) = changes {
        frame.put_u64(next.0);
        frame.put_u8(u8::from(streams.is_some()));
        frame.extend(streams.iter().flatten().flat_map(|it| it.0.to_be_bytes()));
    }
    frame
}

pub fn take_changes(mut body: &[u8]) -> Result<Option<ChangedStreams>, TryGetError> {
    if body.is_empty() {
        return Ok(None);
    }
    let next = Generation(body.try_get_u64()?);
    let mut streams = (body.try_get_u8()? == 1).then(Vec::new);
    while let Some(streams) = streams.as_mut().filter(|_| !body.is_empty()) {
        streams.push(StreamId(body.try_get_u64()?));
    }
    Ok(Some(ChangedStreams { next, streams }))
}

fn put_optional(frame: &mut Vec<u8>, value: Option<i64>) {
    frame.put_u8(u8::from(value.is_some()));
    frame.extend(value.into_iter().flat_map(i64::to_be_bytes));
}

fn take_optional(body: &mut &[u8]) -> Result<Option<i64>, TryGetError> {
    let is_present = body.try_get_u8()? == 1;
    is_present.then(|| body.try_get_i64()).transpose()
}
