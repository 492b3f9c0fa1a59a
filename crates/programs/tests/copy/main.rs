//! Tests of transfers and reflink copies with the real `swarmd-volume`. They run as root.
#![cfg(test)]

mod fidelity;
mod filesystem;
mod hostile;
mod mutation;
mod quiet;
mod rounds;
mod space;
mod transfer;
mod tree;
