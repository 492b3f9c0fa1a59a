//! Folders of files, as they go from the client to the daemon and back.
//!
//! The side that has the files names them all, each with its attributes. The other side asks for the content of those that it
//! does not have, by their numbers. So a folder that was sent before costs little more than its names.
//!
//! - [`fetch`]: asks a session for a folder; [`receiver`]: writes it to the disk, whatever the client sends.
//! - [`send`]: gives the files of an image to a session.
//! - [`attributes`]: how attributes are written in messages.

mod attributes;
pub mod fetch;
mod receiver;
pub mod send;
