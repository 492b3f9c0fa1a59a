//! Tests of the real `swarmd-stack` with real Git servers. They run as root.
#![cfg(test)]

mod access;
mod cache;
mod clone;
mod content;
mod origin;
mod server;
