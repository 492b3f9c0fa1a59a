//! Fuzzes layer import. Any archive is either imported or rejected, and no files are written outside the store.
#![no_main]

use std::io::Cursor;

use libfuzzer_sys::fuzz_target;
use swarm_image::{NewImage, is_archive};

mod generator;
mod store;

fuzz_target!(|input: &[u8]| {
    let _ = is_archive(input);
    let archive = Cursor::new(generator::archive(input, generator::SEPARATOR));
    store::with(async |store| store.import(archive, NewImage::default()).await.map(drop));
});
