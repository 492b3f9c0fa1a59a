//! Fuzzes layer import. Any archive is either imported or rejected, and no files are written
//! outside the store.

use std::io::Cursor;

use swarm_image::{NewImage, is_archive};

use crate::{generator, store};

/// Checks one input, and panics on a violation.
pub fn check(input: &[u8]) {
    let _ = is_archive(input);
    let archive = Cursor::new(generator::archive(input, generator::SEPARATOR));
    store::with(async |store| store.import(archive, NewImage::default()).await.map(drop));
}
