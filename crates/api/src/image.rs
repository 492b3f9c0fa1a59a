//! Images: who may use them, the cluster registry, signatures and scans.

pub mod image_access;
pub mod registry_content;
pub mod scanner;
pub mod signing;
pub mod trust;
pub mod vulnerability;
