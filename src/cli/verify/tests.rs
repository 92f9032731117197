//! Tests of `cluster verify`.

mod compare;
