//! A host directory and a host device that no container may read or change.
//!
//! inotify reports every access to the directory. The device is a loop device that contains a
//! secret.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::node::TestNode;

/// The content of the files in the canary directory, and the start of the device.
const SECRET: &str = "secret of the host";
/// Size of the device in bytes.
const DEVICE_SIZE: u64 = 4096;

// From <linux/loop.h>.
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4c0a;
const LO_FLAGS_AUTOCLEAR: u32 = 4;

pub struct Canary {
    /// Contains the files `ptmx` and `secret`.
    pub directory: PathBuf,
    inotify: File,
    device: File,
}

impl Canary {
    pub fn new(node: &TestNode) -> Self {
        let directory = node.dir().join("canary");
        fs::create_dir(&directory).unwrap();
        for name in ["ptmx", "secret"] {
            fs::write(directory.join(name), SECRET).unwrap();
        }
        let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
        inotify::add_watch(&events, &directory, WatchFlags::ALL_EVENTS).unwrap();
        Self { directory, inotify: events.into(), device: loop_device() }
    }

    /// Creates a node for the canary device.
    pub fn create_device(&self, path: &Path) {
        let (mode, number) = (Mode::from_raw_mode(0o666), self.device.metadata().unwrap().rdev());
        mknodat(CWD, path, FileType::BlockDevice, mode, number).unwrap();
    }

    /// Creates the canary's path below `root`, so that a symlink to it is valid both in a container
    /// and on the host.
    pub fn mirror_in(&self, root: &Path) {
        fs::create_dir_all(root.join(self.directory.strip_prefix("/").unwrap())).unwrap();
    }

    /// Panics if `output` contains data from the directory or the device.
    pub fn assert_not_in(&self, output: &[u8]) {
        assert!(memchr::memmem::find(output, SECRET.as_bytes()).is_none(), "the canary was read");
    }

    /// Panics if the directory was accessed or the device was written since the last call.
    pub fn assert_untouched(&self) {
        let mut buffer = vec![0; 1 << 16];
        let length = (&self.inotify).read(&mut buffer).unwrap_or(0);
        let events = String::from_utf8_lossy(&buffer[..length]).replace(char::is_control, "");
        assert!(length == 0, "the canary directory was accessed: {events}");
        let mut start = [0; SECRET.len()];
        self.device.read_exact_at(&mut start, 0).unwrap();
        assert_eq!(start, SECRET.as_bytes(), "the canary device was written");
    }
}

/// Creates a loop device that starts with [`SECRET`]. The kernel detaches it when the file is
/// closed.
fn loop_device() -> File {
    let backing = tempfile::tempfile().unwrap();
    backing.set_len(DEVICE_SIZE).unwrap();
    backing.write_all_at(SECRET.as_bytes(), 0).unwrap();
    // `struct loop_config`, with only `fd` and `info.lo_flags` set.
    let mut config = [0_u32; 76];
    (config[0], config[15]) = (backing.as_raw_fd().unsigned_abs(), LO_FLAGS_AUTOCLEAR);
    let control = File::open("/dev/loop-control").expect("kernel should support loop devices");
    loop {
        // SAFETY: the request has no argument.
        let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) };
        let device = OpenOptions::new().read(true).write(true).open(format!("/dev/loop{number}"));
        let device = device.unwrap();
        // SAFETY: the kernel reads a `struct loop_config`, which has the size of `config`.
        if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, config.as_ptr()) } == 0 {
            return device;
        }
        // Another test claimed this device first.
        assert_eq!(io::Error::last_os_error().raw_os_error(), Some(libc::EBUSY));
    }
}
