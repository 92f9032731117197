//! Parsers for sizes, key distributions and codecs in flags and workload files.

use std::str::FromStr;

use clap::ValueEnum;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thalweg_base::ByteCount;
use thalweg_client::values::byte_count::parse_bytes;
use thalweg_load::{Keys, RecordSizes, ZIPF_SKEW};
use thalweg_wire::batch::Codec;

/// Record value sizes: fixed `100`, uniform `100..1k`, or weighted `100:9,1k:1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lengths(pub RecordSizes);

/// Key distribution: `none`, `uniform:COUNT`, `zipf:COUNT` or `zipf:COUNT:SKEW`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyChoice(pub Keys);

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub fn codec(self) -> Codec {
        match self {
            Self::None => Codec::None,
            Self::Gzip => Codec::Gzip,
            Self::Snappy => Codec::Snappy,
            Self::Lz4 => Codec::Lz4,
            Self::Zstd => Codec::Zstd,
        }
    }
}

impl From<u64> for Lengths {
    fn from(bytes: u64) -> Self {
        Self(RecordSizes::Fixed(ByteCount(bytes)))
    }
}

impl FromStr for Lengths {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = |it: &str| parse_bytes(it.trim()).map(ByteCount);
        if let Some((least, most)) = text.split_once("..") {
            let (least, most) = (bytes(least)?, bytes(most)?);
            return if least <= most {
                Ok(Self(RecordSizes::Uniform { least, most }))
            } else {
                Err(format!("{text}: the lesser length comes first"))
            };
        }
        if !text.contains(':') {
            return bytes(text).map(|it| Self(RecordSizes::Fixed(it)));
        }
        let weighted = |it: &str| -> Result<(ByteCount, u32), String> {
            let (length, weight) = it.split_once(':').ok_or(format!("{it}: no weight"))?;
            let weight = weight.trim().parse().ok().filter(|it| *it > 0);
            Ok((bytes(length)?, weight.ok_or(format!("{it}: not a weight"))?))
        };
        let all = text.split(',').map(weighted).collect::<Result<_, _>>()?;
        Ok(Self(RecordSizes::Weighted(all)))
    }
}

impl FromStr for KeyChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let count = |it: &str| match it.trim().parse() {
            Ok(count @ 1..=10_000_000) => Ok(count),
            Ok(_) | Err(_) => Err(format!("{text}: 1 to 10,000,000 keys")),
        };
        let skew = |it: &str| match it.trim().parse() {
            Ok(skew @ 0.0..=10.0) => Ok(skew),
            Ok(_) | Err(_) => Err(format!("{text}: the skew is a number from 0 to 10")),
        };
        match text.split_once(':') {
            None if text == "none" => Ok(Self(Keys::None)),
            Some(("uniform", it)) => Ok(Self(Keys::Uniform(count(it)?))),
            Some(("zipf", it)) => Ok(Self(match it.split_once(':') {
                Some((keys, it)) => Keys::Zipf(count(keys)?, skew(it)?),
                None => Keys::Zipf(count(it)?, ZIPF_SKEW),
            })),
            None | Some(_) => Err(format!("{text}: none, uniform:COUNT or zipf:COUNT[:SKEW]")),
        }
    }
}

impl Serialize for Lengths {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            RecordSizes::Fixed(bytes) => to.serialize_u64(bytes.0),
            RecordSizes::Uniform { least, most } => {
                to.serialize_str(&format!("{}..{}", least.0, most.0))
            }
            RecordSizes::Weighted(sizes) => {
                let one = |it: &(ByteCount, u32)| format!("{}:{}", it.0.0, it.1);
                let all: Vec<String> = sizes.iter().map(one).collect();
                to.serialize_str(&all.join(","))
            }
        }
    }
}

impl Serialize for KeyChoice {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Keys::None => to.serialize_str("none"),
            Keys::Uniform(count) => to.serialize_str(&format!("uniform:{count}")),
            Keys::Zipf(count, ZIPF_SKEW) => to.serialize_str(&format!("zipf:{count}")),
            Keys::Zipf(count, skew) => to.serialize_str(&format!("zipf:{count}:{skew}")),
        }
    }
}

impl<'de> Deserialize<'de> for Lengths {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match NumberOrText::deserialize(from)? {
            NumberOrText::Number(number) => Ok(Self::from(number)),
            NumberOrText::Text(text) => text.parse().map_err(D::Error::custom),
        }
    }
}

impl<'de> Deserialize<'de> for KeyChoice {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum NumberOrText {
    Number(u64),
    Text(String),
}

/// Deserializes a byte count from a number or a string such as "64k".
pub fn bytes_in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    match NumberOrText::deserialize(from)? {
        NumberOrText::Number(number) => Ok(Some(number)),
        NumberOrText::Text(text) => parse_bytes(&text).map(Some).map_err(D::Error::custom),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::settings::Settings;

    #[test]
    fn a_size_has_the_same_value_as_in_thalweg_both_as_a_flag_and_in_a_file() {
        #[derive(clap::Parser)]
        struct Flags {
            #[command(flatten)]
            settings: Settings,
        }
        for (text, bytes) in [("1MB", 1_000_000), ("1 MiB", 1 << 20), ("64k", 64 << 10)] {
            let flags: Flags = clap::Parser::parse_from(["loadgen", "--batch-bytes", text]);
            let file: Settings = toml::from_str(&format!("batch-bytes = '{text}'")).unwrap();

            assert_eq!(parse_bytes(text), Ok(bytes));
            assert_eq!(flags.settings.batch_bytes, Some(bytes));
            assert_eq!(file.batch_bytes, Some(bytes));
            assert_eq!(text.parse(), Ok(Lengths::from(bytes)));
        }
    }

    #[test]
    fn lengths_are_one_or_a_range_or_weighted() {
        let read = |text: &str| text.parse::<Lengths>().map(|it| it.0);
        let weighted = vec![(ByteCount(100), 9), (ByteCount(1_024), 1)];
        let (least, most) = (ByteCount(100), ByteCount(400));

        assert_eq!(read("1k"), Ok(RecordSizes::Fixed(ByteCount(1_024))));
        assert_eq!(read("100..400"), Ok(RecordSizes::Uniform { least, most }));
        assert_eq!(read("100:9,1k:1"), Ok(RecordSizes::Weighted(weighted)));
        for nonsense in ["400..100", "100:0", "100:9,7", "long", ""] {
            assert!(read(nonsense).is_err(), "{nonsense}");
        }
    }

    #[test]
    fn keys_are_none_or_a_distribution_with_a_count() {
        let read = |text: &str| text.parse::<KeyChoice>().map(|it| it.0);

        assert_eq!(read("none"), Ok(Keys::None));
        assert_eq!(read("zipf:1000"), Ok(Keys::Zipf(1_000, ZIPF_SKEW)));
        assert_eq!(read("zipf:1000:1.5"), Ok(Keys::Zipf(1_000, 1.5)));
        for nonsense in [
            "zipf",
            "uniform:0",
            "zipf:many",
            "zipf:9:nan",
            "zipf:9:-1",
            "hot:3",
        ] {
            assert!(read(nonsense).is_err(), "{nonsense}");
        }
    }
}
