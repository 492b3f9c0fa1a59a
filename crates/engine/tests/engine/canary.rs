//! A directory and a device of the host that no container may read or change.
//!
//! inotify reports every access to the directory. The device is the kernel log, because every kernel has it and the default
//! device rules deny it.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use crate::node::Node;

/// The content of the files in the canary directory.
const SECRET: &str = "secret of the host";
/// Maximum size in bytes of a record in the kernel log.
const RECORD_SIZE: usize = 8192;

pub struct Canary {
    /// Contains the files `ptmx` and `secret`.
    pub directory: PathBuf,
    events: File,
    /// Yields the records written since the canary was created.
    log: File,
    /// What a read from the device returns first.
    first_record: Vec<u8>,
}

impl Canary {
    pub fn new(node: &Node) -> Self {
        let directory = node.dir().join("canary");
        fs::create_dir(&directory).unwrap();
        for name in ["ptmx", "secret"] {
            fs::write(directory.join(name), SECRET).unwrap();
        }
        let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
        inotify::add_watch(&events, &directory, WatchFlags::ALL_EVENTS).unwrap();
        let mut log =
            OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/kmsg").unwrap();
        let first_record =
            next_record(&log).expect("the kernel log is not empty").trim_ascii_end().to_vec();
        log.seek(SeekFrom::End(0)).unwrap();
        Self { directory, events: events.into(), log, first_record }
    }

    /// Creates a node for the canary device.
    pub fn create_device(path: &Path) {
        let mode = Mode::from_raw_mode(0o666);
        mknodat(CWD, path, FileType::CharacterDevice, mode, makedev(1, 11)).unwrap();
    }

    /// Returns the text that attacks write to the device.
    pub fn marker(&self) -> String {
        format!("written-to-{}", self.directory.display())
    }

    /// Creates the canary's path below `root`, so that a symlink to it is valid both in a container and on the host.
    pub fn mirror_in(&self, root: &Path) {
        fs::create_dir_all(root.join(self.directory.strip_prefix("/").unwrap())).unwrap();
    }

    /// Panics if `output` contains data from the directory or the device.
    pub fn assert_not_in(&self, output: &[u8]) {
        assert!(!contains(output, SECRET.as_bytes()), "the canary directory was read");
        assert!(!contains(output, &self.first_record), "the canary device was read");
    }

    /// Panics if the directory was accessed or the device was written since the last call.
    pub fn assert_untouched(&self) {
        let mut buffer = vec![0; 1 << 16];
        let length = (&self.events).read(&mut buffer).unwrap_or(0);
        let events = String::from_utf8_lossy(&buffer[..length]).replace(char::is_control, "");
        assert!(length == 0, "the canary directory was accessed: {events}");
        while let Some(record) = next_record(&self.log) {
            assert!(!contains(&record, self.marker().as_bytes()), "the canary device was written");
        }
    }
}

fn next_record(mut log: &File) -> Option<Vec<u8>> {
    let mut record = vec![0; RECORD_SIZE];
    loop {
        match log.read(&mut record) {
            Ok(length) => return Some(record[..length].to_vec()),
            // The kernel has overwritten records that were not read yet.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Err(_) => return None,
        }
    }
}

fn contains(data: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(data, part).is_some()
}
