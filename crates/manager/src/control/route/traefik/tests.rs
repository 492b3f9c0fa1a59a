//! Tests of the translation of labels.
