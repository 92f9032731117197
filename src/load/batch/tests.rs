use super::*;

fn spec(sizes: &[usize], batch_bytes: usize) -> BatchSpec {
    BatchSpec {
        sizes: sizes.iter().map(|it| (*it, 1)).collect(),
        batch_bytes,
        records_max: u32::MAX,
        text: false,
        seed: 7,
    }
}

fn template(sizes: &[usize], batch_bytes: usize) -> BatchTemplate {
    BatchTemplate::new(&spec(sizes, batch_bytes), |_| None::<[u8; 0]>)
}

/// Checks that patching `template` yields the same checksums as computing them in full.
fn check_patches(template: &BatchTemplate) {
    let mut bytes = template.bytes().to_vec();
    let mut now = BatchId::default();
    for (stream, number) in [(1, 0), (1, 1), (70_000, 1 << 33), (0, 0), (9, 255)] {
        let next = BatchId { stream, number };
        template.patch(&mut bytes, now, next);
        now = next;

        let crc = crc32c(&bytes[CRC_DATA_AT..]).to_be_bytes();
        assert_eq!(
            bytes[CRC_AT..CRC_DATA_AT],
            crc,
            "{} records",
            template.records
        );
        let mut records = thalweg_wire::batch::records(&bytes.clone().into(), bytes.len()).unwrap();
        for index in 0..template.records {
            let record = records.next().unwrap().unwrap();
            let stamp = Stamp::read_checked(&record.value.unwrap());
            assert_eq!(
                stamp,
                Some(Stamp {
                    stream,
                    number,
                    index
                })
            );
        }
    }
}

#[test]
fn a_patched_batch_has_the_checksums_of_a_newly_encoded_one() {
    check_patches(&template(&[100], 65_536));
    check_patches(&template(&[20], 100));
    check_patches(&template(&[1_024], 1 << 20));
    check_patches(&template(&[21], 9_000));
}

#[test]
fn a_patched_batch_with_keys_or_mixed_sizes_has_correct_checksums() {
    check_patches(&template(&[100, 20, 333], 16_384));
    let keyed = BatchTemplate::new(&spec(&[50, 60], 8_192), |it| {
        Some((it.next_u64() as u32).to_be_bytes())
    });
    check_patches(&keyed);
}

#[test]
fn the_lengths_are_the_same_whatever_the_keys() {
    let spec = spec(&[50, 60, 700], 8_192);
    let one = BatchTemplate::new(&spec, |_| Some(*b"one"));
    let other = BatchTemplate::new(&spec, |_| Some(*b"two"));

    assert_eq!(one.offsets, other.offsets);
}

#[test]
fn a_batch_respects_the_record_limit() {
    let few = BatchSpec {
        records_max: 3,
        ..spec(&[100], 64 << 10)
    };

    assert_eq!(BatchTemplate::new(&few, |_| None::<[u8; 0]>).records, 3);
}

#[test]
fn idempotent_sequence_numbers_count_records() {
    let template = template(&[100], 16 << 10);
    let mut bytes = template.bytes().to_vec();
    set_producer(&mut bytes, ProducerId { id: 9, epoch: 3 }, 0);
    let records = u64::from(template.records);
    let numbers = [0, 1, 2, 70_000, (1 << 31) / records + 1];
    for pair in numbers.windows(2) {
        template.patch_sequence(&mut bytes, pair[0], pair[1]);

        let sequence = (pair[1] * records % (1 << 31)) as u32;
        assert_eq!(bytes[SEQUENCE_AT..COUNT_AT], sequence.to_be_bytes());
        assert_eq!(
            bytes[CRC_AT..CRC_DATA_AT],
            crc32c(&bytes[CRC_DATA_AT..]).to_be_bytes()
        );
    }
}

#[test]
fn a_batch_is_filled_up_to_its_size_limit() {
    let template = template(&[100], 64 << 10);

    let slack = 65_536 - template.bytes().len();

    assert!(slack < 111, "{slack}");
}
