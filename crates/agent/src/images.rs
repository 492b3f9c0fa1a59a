//! Image distribution between nodes and the image service for local clients.

pub mod credentials;
pub mod fetch;
pub mod registry_client;
pub mod restriction;
pub mod service;
pub(crate) mod source;
