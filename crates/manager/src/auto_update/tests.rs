//! Tests of automatic image updates.
