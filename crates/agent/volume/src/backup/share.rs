//! Recognition of network filesystems. The mount point of a share that was never mounted is an
//! ordinary directory, and only the type of its filesystem shows that a backup would not leave the
//! node.

use std::io;
use std::path::Path;

use super::error::Result;
use crate::job::{ErrorKind, JobError};

/// Values of `f_type` in `statfs(2)` for the filesystems that store their data on other machines.
const NETWORK_FILESYSTEMS: [u32; 13] = [
    0x0000_6969, // NFS
    0xff53_4d42, // CIFS
    0xfe53_4d42, // SMB 2 and 3
    0x6573_5546, // FUSE: SSHFS, rclone, GlusterFS, virtiofs
    0x00c3_6400, // CephFS
    0x0102_1997, // 9P
    0x0bd0_0bd0, // Lustre
    0x0116_1970, // GFS2
    0x7461_636f, // OCFS2
    0x5346_414f, // OpenAFS
    0x6b41_4653, // kAFS
    0x4750_4653, // GPFS
    0x1983_0326, // BeeGFS
];

/// Returns whether a directory is on a network filesystem. Blocks while its server does not respond.
pub fn is_mounted(dir: &Path) -> io::Result<bool> {
    // The type of the field depends on the architecture, but all values have 32 bits.
    Ok(NETWORK_FILESYSTEMS.contains(&(rustix::fs::statfs(dir)?.f_type as u32)))
}

/// Fails unless the directory of a target is on a network filesystem.
pub fn require(dir: &Path) -> Result<()> {
    let problem = match is_mounted(dir) {
        Ok(true) => return Ok(()),
        Ok(false) => {
            "is not on a network filesystem: mount the share on this node, or accept a local \
            disk with 'swarmctl backup-target update --local TARGET'"
                .to_owned()
        }
        Err(error) => format!("cannot be examined: {error}"),
    };
    Err(JobError::new(ErrorKind::Unreachable, format!("directory {} {problem}", dir.display())))
}
