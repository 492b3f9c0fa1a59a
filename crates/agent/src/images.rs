//! Images on their way to and from this node, and the requests about them that come from its own users.

mod credentials;
pub mod fetch;
mod restriction;
pub mod service;
pub(crate) mod source;
