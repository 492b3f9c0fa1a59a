//! Fuzzes image loading. Any archive is either loaded (`docker save` or OCI layout format) or
//! rejected. No files are written outside the store, and loaded images survive a save and load
//! round trip.

use std::io::Cursor;
use std::slice;

use crate::{generator, store};

/// Checks one input, and panics on a violation.
pub fn check(input: &[u8]) {
    let archive = Cursor::new(generator::archive(input, generator::OUTER_SEPARATOR));
    store::with(async |store| {
        let loaded = store.load(archive).await?;
        for image in &loaded {
            let saved = store.save(slice::from_ref(&image.digest), Vec::new()).await;
            let reloaded =
                store.load(Cursor::new(saved.expect("loaded image should be saved"))).await;
            assert_eq!(reloaded.expect("saved image should load")[0].digest, image.digest);
        }
        for image in loaded {
            let image = store.get(&image.digest).await.expect("loaded image should exist");
            store.layer_dirs(&image).await?;
        }
        Ok(())
    });
}
