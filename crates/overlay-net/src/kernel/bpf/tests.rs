//! Checks the embedded objects.

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "needs clang-14"]
fn embedded_objects_match_their_sources() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("bpf");
    let output = tempfile::tempdir().unwrap();
    assert!(Command::new(sources.join("build.sh")).arg(output.path()).status().unwrap().success());

    let objects: Vec<_> = std::fs::read_dir(output.path()).unwrap().flatten().collect();
    assert!(!objects.is_empty());
    for object in objects {
        let name = object.file_name();
        let committed = std::fs::read(sources.join(&name)).unwrap();
        let is_current = committed == std::fs::read(object.path()).unwrap();
        assert!(is_current, "{name:?} is outdated: run crates/overlay-net/bpf/build.sh");
    }
}
