//! Source and destination directories, and a comparison that is independent of the implementation.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

pub struct Trees {
    pub source: PathBuf,
    pub destination: PathBuf,
    pub parent: TempDir,
}

impl Trees {
    pub fn create() -> Self {
        Self::create_in(&std::env::temp_dir())
    }

    pub fn create_in(dir: &Path) -> Self {
        let parent = TempDir::new_in(dir).unwrap();
        let [source, destination] = ["source", "destination"].map(|name| parent.path().join(name));
        fs::create_dir(&source).unwrap();
        fs::create_dir(&destination).unwrap();
        Self { source, destination, parent }
    }

    #[track_caller]
    pub fn assert_equal(&self) {
        let (expected, actual) = (describe(&self.source), describe(&self.destination));
        for path in expected.keys().chain(actual.keys()) {
            assert_eq!(actual.get(path), expected.get(path), "{path:?}");
        }
    }
}

/// Returns everything that a copy must preserve, except for holes, by relative path.
pub fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut entries, mut first_links) = (BTreeMap::new(), HashMap::new());
    let mut stack = vec![root.to_owned()];
    while let Some(path) = stack.pop() {
        let (stat, relative) = (path.symlink_metadata().unwrap(), path.strip_prefix(root).unwrap());
        let contents = if stat.is_dir() {
            let mut children: Vec<_> =
                path.read_dir().unwrap().map(|e| e.unwrap().path()).collect();
            children.sort();
            stack.extend(children);
            String::new()
        } else if stat.is_file() {
            format!("{} {} {}", stat.nlink(), stat.len(), blake3::hash(&fs::read(&path).unwrap()))
        } else {
            format!("{} {} {:?}", stat.nlink(), stat.rdev(), path.read_link().ok())
        };
        let first_link = first_links.entry(stat.ino()).or_insert(relative.to_owned());
        let attributes = (stat.mode(), stat.uid(), stat.gid(), stat.mtime(), stat.mtime_nsec());
        let description = format!("{attributes:?} {first_link:?} {contents} {:?}", xattrs(&path));
        entries.insert(relative.to_owned(), description);
    }
    entries
}

fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let (mut names, mut value) = ([0u8; 4096], [0u8; 4096]);
    let len = rustix::fs::llistxattr(path, &mut names[..]).unwrap();
    let names = std::str::from_utf8(&names[..len]).unwrap().split_terminator('\0');
    let read = |name: &str| {
        let len = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..len].to_vec())
    };
    names.map(read).collect()
}

pub fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    rustix::fs::lsetxattr(path, name, value, rustix::fs::XattrFlags::empty()).unwrap();
}

/// Returns pseudorandom bytes.
pub fn random_bytes(seed: u64, len: u64) -> Vec<u8> {
    let mut data = vec![0; len as usize];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut data);
    data
}

pub fn write_at(path: &Path, offset: u64, data: &[u8]) {
    let file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
    file.write_all_at(data, offset).unwrap();
}
