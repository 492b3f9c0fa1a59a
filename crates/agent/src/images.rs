//! Image distribution between nodes and the image service for local clients.

mod credentials;
pub mod fetch;
mod restriction;
pub mod service;
pub(crate) mod source;
