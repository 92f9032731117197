//! Deprecated aliases for the released methods of types that `thalweg::shard` exports.

use crate::{HandshakeProbe, ProbeResult};

impl HandshakeProbe {
    thalweg_base::renamed! {
        fn judge(self: &Self, a: &[u8], b: &[u8]) -> ProbeResult = verify;
    }
}
