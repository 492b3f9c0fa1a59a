//! Any archive has images as `docker save` or the OCI layout have them, or is refused. Either way, nothing is written but into
//! the store, and what was loaded can be saved and loaded again.
#![no_main]

use std::io::Cursor;
use std::slice;

use libfuzzer_sys::fuzz_target;

mod sketch;
mod store;

fuzz_target!(|input: &[u8]| {
    let archive = Cursor::new(sketch::archive(input, sketch::OUTER_END));
    store::with(async |store| {
        let loaded = store.load(archive).await?;
        for image in &loaded {
            let saved = store.save(slice::from_ref(&image.digest), Vec::new()).await;
            let reloaded =
                store.load(Cursor::new(saved.expect("what was loaded can be saved"))).await;
            assert_eq!(reloaded.expect("what was saved can be loaded")[0].digest, image.digest);
        }
        for image in loaded {
            let image = store.get(&image.digest).await.expect("what was loaded is there");
            store.unpacked(&image).await?;
        }
        Ok(())
    });
});
