//! Tests of the real `swarmd-stack` with real Git servers. They run as root.
#![cfg(test)]

mod access;
mod clone;
mod content;
mod origin;
mod server;
