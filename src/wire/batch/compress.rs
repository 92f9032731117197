//! Writing compressed records.

use std::io::Write;

use bytes::BufMut;
use zstd_safe::{CCtx, CParameter};

use super::header::Codec;

/// Java's snappy streams compress blocks of this size.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;
/// The default of Kafka's `compression.zstd.level`.
const ZSTD_LEVEL: i32 = 3;
/// The highest zstd level that keeps its default window. Higher levels use windows of up to 128
/// MiB, and several times that in memory.
const ZSTD_PLAIN_LEVEL_MAX: i32 = 19;
/// The window for higher zstd levels: 8 MiB, which every decoder accepts.
const ZSTD_WINDOW_LOG: u32 = 23;

/// A compression codec and level (KIP-390).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    pub codec: Codec,
    /// The compression level: 1 to 9 or -1 (the default) for gzip; up to 22 for zstd, where
    /// negative levels are fastest. Ignored for snappy and lz4.
    pub level: i32,
}

impl From<Codec> for Compression {
    /// Uses Kafka's default level for the codec.
    fn from(codec: Codec) -> Self {
        let level = match codec {
            Codec::Zstd => ZSTD_LEVEL,
            Codec::None | Codec::Gzip | Codec::Snappy | Codec::Lz4 => -1,
        };
        Self { codec, level }
    }
}

/// Compresses encoded records. Returns `None` only if allocation fails.
pub(super) fn compress(by: Compression, records: &[u8]) -> Option<Vec<u8>> {
    match by.codec {
        Codec::None => Some(records.to_vec()),
        Codec::Gzip => gzip(records, by.level),
        Codec::Snappy => xerial_snappy(records),
        Codec::Lz4 => lz4(records),
        Codec::Zstd => zstd(records, by.level),
    }
}

fn gzip(records: &[u8], level: i32) -> Option<Vec<u8>> {
    let level = u32::try_from(level).map(flate2::Compression::new);
    let mut writer = flate2::write::GzEncoder::new(Vec::new(), level.unwrap_or_default());
    writer.write_all(records).ok()?;
    writer.finish().ok()
}

fn lz4(records: &[u8]) -> Option<Vec<u8>> {
    let mut writer = lz4_flex::frame::FrameEncoder::new(Vec::new());
    writer.write_all(records).ok()?;
    writer.finish().ok()
}

fn zstd(records: &[u8], level: i32) -> Option<Vec<u8>> {
    let mut encoder = CCtx::try_create()?;
    let level_set = encoder.set_parameter(CParameter::CompressionLevel(level));
    level_set.ok()?;
    if level > ZSTD_PLAIN_LEVEL_MAX {
        let window = CParameter::WindowLog(ZSTD_WINDOW_LOG);
        encoder.set_parameter(window).ok()?;
    }
    let mut packed = Vec::with_capacity(zstd_safe::compress_bound(records.len()));
    encoder.compress2(&mut packed, records).ok()?;
    Some(packed)
}

fn xerial_snappy(records: &[u8]) -> Option<Vec<u8>> {
    let mut out = b"\x82SNAPPY\0\x00\x00\x00\x01\x00\x00\x00\x01".to_vec();
    for block in records.chunks(SNAPPY_BLOCK_BYTES) {
        let packed = snap::raw::Encoder::new().compress_vec(block).ok()?;
        out.put_u32(packed.len() as u32);
        out.put_slice(&packed);
    }
    Some(out)
}
