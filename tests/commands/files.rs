//! The files that flags name.

use super::*;

#[test]
fn an_endless_file_is_refused_with_its_name_and_its_limit() {
    let scratch = Scratch::new("commands-endless");
    let (broker, address) = start(&scratch);

    for args in [
        "topic list --command-config /dev/zero",
        "group reset-offsets g --execute --from-file /dev/zero",
        "user add ann --password-file /dev/zero",
        "consume t --value-schema /dev/zero",
    ] {
        let result = run(&address, args, "");

        let expected = "/dev/zero: it is larger than";
        assert!(result.stderr.contains(expected), "{args}: {result:?}");
    }
    assert_eq!(broker.stop().0, Some(0));
}
