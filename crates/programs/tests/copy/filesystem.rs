//! Temporary filesystems in a mount namespace that is private to the test's thread and its child
//! processes.

use std::path::Path;
use std::process::Command;

use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

pub struct Filesystem(TempDir);

impl Filesystem {
    pub fn tmpfs(options: &str) -> Self {
        Self::mount(&format!("mount -t tmpfs -o {options} tmpfs \"$PWD\""))
    }

    pub fn xfs() -> Self {
        Self::mount(
            "truncate -s 400M image; mkfs.xfs -q -m reflink=1 image; mount -o loop image \"$PWD\"",
        )
    }

    fn mount(script: &str) -> Self {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let dir = TempDir::new().unwrap();
        shell(dir.path(), &format!("mount --make-rprivate /; {script}"));
        Self(dir)
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Filesystem {
    fn drop(&mut self) {
        let _ = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}

pub fn shell(dir: &Path, script: &str) {
    let status = Command::new("bash").args(["-ec", script]).current_dir(dir).status().unwrap();
    assert!(status.success(), "{script}");
}
