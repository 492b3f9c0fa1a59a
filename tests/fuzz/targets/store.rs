//! Creates a fresh image store in the working directory for each input.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use swarm_image::{ImageStore, RegistryAccess, Result};
use tokio::runtime::Builder;

/// Store directory. It must remain the only entry in the working directory.
const STORE_DIR: &str = "store";
/// The store's temporary directory. It must be empty after each run.
const TEMP_DIR: &str = "store/tmp";

/// Runs an operation on a new store and checks for leftover files.
pub fn with(operation: impl AsyncFnOnce(ImageStore) -> Result<()>) {
    let root = std::path::absolute(STORE_DIR).expect("working directory should exist");
    let mut builder = Builder::new_current_thread();
    // The paused clock advances automatically when all tasks are idle.
    let runtime = builder.enable_all().start_paused(true).build().expect("failed to build runtime");
    runtime.block_on(async {
        let store = ImageStore::open(root, RegistryAccess::default()).await;
        // Most inputs are rejected.
        let _ = operation(store.expect("empty store should open")).await;
    });
    // Wait for background work that was still running when the input was rejected.
    drop(runtime);
    assert_eq!(list_dir("."), [STORE_DIR], "files were written outside the store");
    assert_eq!(list_dir(TEMP_DIR), [""; 0], "temporary files were left behind");
    swarm_disk::remove_tree(Path::new(STORE_DIR)).expect("failed to remove store");
}

fn list_dir(dir: &str) -> Vec<OsString> {
    let entries = fs::read_dir(dir).expect("failed to read directory").flatten();
    entries.map(|entry| entry.file_name()).collect()
}
