//! A store of images in the working directory, a new one for each input.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use swarm_engine::image::{ImageStore, RegistryAccess, Result};
use tokio::runtime::Builder;

/// Where the store is. Nothing may come beside it.
const STORE_DIR: &str = "store";
/// What it works on. Nothing may stay there.
const TEMP_DIR: &str = "store/tmp";

/// Has the store do something, and looks at what that has left.
pub fn with(operation: impl AsyncFnOnce(ImageStore) -> Result<()>) {
    let root = std::path::absolute(STORE_DIR).expect("there is a working directory");
    let mut builder = Builder::new_current_thread();
    // The clock goes on by itself when all wait for it.
    let runtime = builder.enable_all().start_paused(true).build().expect("threads");
    runtime.block_on(async {
        let store = ImageStore::open(root, RegistryAccess::default()).await;
        // Most inputs are refused.
        let _ = operation(store.expect("an empty store opens")).await;
    });
    // What others have begun when one part was refused comes to its end here.
    drop(runtime);
    assert_eq!(list_dir("."), [STORE_DIR], "something came beside the store");
    assert_eq!(list_dir(TEMP_DIR), [""; 0], "something was left unfinished");
    swarm_engine::remove_dir(Path::new(STORE_DIR)).expect("it can be removed");
}

fn list_dir(dir: &str) -> Vec<OsString> {
    let entries = fs::read_dir(dir).expect("a folder").flatten();
    entries.map(|entry| entry.file_name()).collect()
}
