//! A package without code, which gives all development builds the same Cargo features.
//!
//! Cargo derives the features of each dependency from the selected packages, and from whether it
//! builds tests. The quickstart, the tests of one crate and the whole suite would therefore each
//! compile their own copy of most dependencies. `cargo xtask` always selects this package too, and
//! one of its tests fails if the manifest lacks a dependency.
#![forbid(unsafe_code)]

fn main() {}
