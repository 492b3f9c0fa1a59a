//! Builds and caches test images from locally installed Debian packages.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::command::{Outcome, workspace};

/// Returns the path of the busybox image archive, building it if necessary.
pub fn busybox() -> PathBuf {
    static ARCHIVE: OnceLock<PathBuf> = OnceLock::new();
    ARCHIVE.get_or_init(|| build_archive("busybox", "deploy/demo/busybox.sh")).clone()
}

/// Returns the path of the PostgreSQL image archive, building it if necessary.
pub fn postgres() -> PathBuf {
    let is_installed = Path::new("/usr/lib/postgresql").exists();
    assert!(is_installed, "PostgreSQL is not installed: run cargo xtask setup");
    build_archive("postgres", "tests/images/postgres.sh")
}

/// Returns the path of the image archive with four databases, building it if necessary.
pub fn databases() -> PathBuf {
    crate::find_tool("databases/usr/sbin/mariadbd");
    build_archive("databases", "tests/images/databases.sh")
}

/// Returns the path of the archive of `mysql:test`, and builds it if necessary.
pub fn mysql() -> PathBuf {
    crate::find_tool("databases-new/bin/mysqld");
    build_archive("mysql", "tests/images/databases-new.sh")
}

/// Returns the path of the archive of `postgres:18`, and builds it if necessary.
pub fn postgres_18() -> PathBuf {
    crate::find_tool("databases-new/bin/postgres");
    build_archive("postgres-18", "tests/images/databases-new.sh")
}

/// Returns the path of the archive of a stand-in for `debian:trixie-slim`, and builds it if necessary.
pub fn debian() -> PathBuf {
    crate::find_on_path("mmdebstrap");
    build_archive("debian", "tests/images/debian.sh")
}

/// Returns the path of the archive of `etcd:test`, and builds it if necessary.
pub fn etcd() -> PathBuf {
    crate::find_tool("etcd/usr/bin/etcd");
    build_archive("etcd", "tests/images/etcd.sh")
}

/// Returns the path of the archive of `traefik:test`, and builds it if necessary.
pub fn traefik() -> PathBuf {
    crate::find_tool("traefik");
    build_archive("traefik", "tests/images/traefik.sh")
}

/// The official images for which [`application`] has a stand-in.
pub const APPLICATIONS: [&str; 4] = ["nginx:1.27", "nginx:1.28", "redis:7", "postgres:17"];

/// Returns the path of the archive of one of the [`APPLICATIONS`], and builds it if necessary.
pub fn application(name: &str) -> PathBuf {
    let dir = workspace().join("target/images/applications");
    let script = workspace().join("tests/images/applications.sh");
    Outcome::run(Command::new("sh").arg(script).arg(&dir).arg(name)).ok();
    dir.join(format!("{name}.tar"))
}

fn build_archive(name: &str, script: &str) -> PathBuf {
    // The threads of one process would share the temporary file.
    static BUILDING: Mutex<()> = Mutex::new(());
    let _guard = BUILDING.lock();

    let dir = workspace().join("target").join("images");
    std::fs::create_dir_all(&dir).expect("failed to create target/images");
    let archive = dir.join(format!("{name}.tar"));
    let script = workspace().join(script);
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    if modified(&archive) >= modified(&script) {
        return archive;
    }

    // Several test processes may build the archive concurrently; the last rename wins.
    let temp_path = dir.join(format!("{name}.{}.tar", std::process::id()));
    Outcome::run(Command::new("sh").arg(&script).arg(&temp_path)).ok();
    std::fs::rename(&temp_path, &archive).expect("failed to rename image archive");
    archive
}
