//! Managed volumes on this node.

pub mod repository;
