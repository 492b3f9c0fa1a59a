//! Makes images for tests from what Debian's packages have installed here, once on a machine.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::command::{Outcome, workspace};

/// The path of an archive with busybox, which is made if it is missing.
pub fn busybox() -> PathBuf {
    static ARCHIVE: OnceLock<PathBuf> = OnceLock::new();
    ARCHIVE.get_or_init(|| build_archive("busybox", "deploy/demo/busybox.sh")).clone()
}

/// The path of an archive with a PostgreSQL server. None, with a message, if there is none to make it from.
pub fn postgres() -> Option<PathBuf> {
    if !Path::new("/usr/lib/postgresql").exists() {
        eprintln!("skipped: PostgreSQL is not installed (cargo xtask setup)");
        return None;
    }
    Some(build_archive("postgres", "tests/images/postgres.sh"))
}

fn build_archive(name: &str, script: &str) -> PathBuf {
    let dir = workspace().join("target").join("images");
    std::fs::create_dir_all(&dir).expect("target is writable");
    let archive = dir.join(format!("{name}.tar"));
    if archive.exists() {
        return archive;
    }
    // Several test processes may make it at the same time. The last one replaces the others.
    let temp_path = dir.join(format!("{name}.{}.tar", std::process::id()));
    Outcome::run(Command::new("sh").arg(workspace().join(script)).arg(&temp_path)).ok();
    std::fs::rename(&temp_path, &archive).expect("both are in target");
    archive
}
