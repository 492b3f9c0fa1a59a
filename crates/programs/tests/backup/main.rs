//! Backup jobs in the real, confined process, with a directory as the target. Requires root, and the
//! `swarmd-restic` that `cargo xtask test` puts next to the binaries.
#![cfg(test)]

mod damage;
mod process;
mod retention;
mod rounds;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, lsetxattr, mknodat};
use swarm_volume::job::{
    Bucket, ErrorKind, Expected, Job, JobError, Protected, Repository, Retention, Rounds, Snapshot,
    Storage,
};
use swarm_volume::worker::Worker;
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_swarmd-volume");

struct Fixture {
    dir: TempDir,
    source: PathBuf,
    target: PathBuf,
    repository: Repository,
    consistency: &'static str,
    exclude: Vec<String>,
}

impl Fixture {
    fn new() -> Self {
        // Unlike `/tmp`, this directory is on a disk, where restic skips the unchanged files.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let [source, target] = ["source", "target"].map(|name| dir.path().join(name));
        fs::create_dir(&source).unwrap();
        fs::create_dir(&target).unwrap();
        let storage = Storage::Directory { target: target.clone(), path: "repo".into() };
        Self {
            dir,
            source,
            target,
            repository: Repository {
                storage,
                password: "secret".into(),
                expected: Expected::Nothing,
                is_local: true,
                owner: "production".into(),
                last_backup_at: None,
            },
            consistency: "stop",
            exclude: Vec::new(),
        }
    }

    async fn prepare(&self) -> Result<(), JobError> {
        run(Job::Prepare { repository: self.repository.clone() }).await.map(drop)
    }

    async fn backup(&self) -> Result<Snapshot, JobError> {
        Ok(run(self.backup_job(Rounds::One, false)).await?.remove(0))
    }

    /// Writes a file of 100 kB, and backs up the volume.
    async fn back_up_file(&self, name: &str, seed: u8) -> Snapshot {
        fs::write(self.source.join(name), random(seed, 100_000)).unwrap();
        self.backup().await.unwrap()
    }

    fn backup_job(&self, rounds: Rounds, accept_shrink: bool) -> Job {
        Job::Backup {
            repository: self.repository.clone(),
            source: self.source.clone(),
            hostname: "n1".into(),
            consistency: self.consistency.into(),
            rounds,
            accept_shrink,
            exclude: self.exclude.clone(),
        }
    }

    async fn list(&self) -> Result<Vec<Snapshot>, JobError> {
        run(Job::List { repository: self.repository.clone() }).await
    }

    async fn forget(&self, last: u32) -> Result<(), JobError> {
        self.run_forget(Some(Retention { last, ..Retention::default() }), Protected::default())
            .await
    }

    async fn run_forget(
        &self,
        retention: Option<Retention>,
        protected: Protected,
    ) -> Result<(), JobError> {
        let repository = self.repository.clone();
        let now = SystemTime::now();
        run(Job::Forget { repository, retention, protected, now }).await.map(drop)
    }

    async fn restore(&self, id: Option<&str>, min_free_bytes: u64) -> Result<PathBuf, JobError> {
        let path = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let (repository, snapshot) = (self.repository.clone(), id.map(str::to_owned));
        run(Job::Restore { repository, snapshot, destination: path.clone(), min_free_bytes })
            .await?;
        Ok(path)
    }

    async fn assert_restores_the_volume(&self) {
        assert_eq!(describe(&self.restore(None, 0).await.unwrap()), describe(&self.source));
    }

    /// Runs restic on the repository as a user would.
    fn restic(&self, args: &[&str]) {
        let program = Path::new(PROGRAM).with_file_name("swarmd-restic");
        let mut restic = std::process::Command::new(program);
        restic.env("RESTIC_PASSWORD", &self.repository.password).current_dir(self.dir.path());
        let output = restic.args(["--no-cache", "--repo=target/repo"]).args(args).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn stored_bytes(&self) -> u64 {
        self.files("data").iter().map(|(size, _)| size).sum()
    }

    /// Returns the sizes and paths of the files in a directory of the repository, smallest first.
    fn files(&self, dir: &str) -> Vec<(u64, PathBuf)> {
        let paths = walk(&self.target.join("repo").join(dir)).into_iter().filter(|p| p.is_file());
        let mut files: Vec<_> = paths.map(|path| (path.metadata().unwrap().len(), path)).collect();
        files.sort();
        files
    }
}

async fn run(job: Job) -> Result<Vec<Snapshot>, JobError> {
    Worker::start(Path::new(PROGRAM), &job).await?.wait(|_, _| {}).await
}

fn random(seed: u8, length: usize) -> Vec<u8> {
    let mut data = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut data);
    data
}

fn walk(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![path.to_owned()];
    if path.symlink_metadata().unwrap().is_dir() {
        paths.extend(fs::read_dir(path).unwrap().flat_map(|entry| walk(&entry.unwrap().path())));
    }
    paths
}

/// Returns everything that a restore must preserve, by relative path.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let describe_file = |path: PathBuf| {
        let stat = path.symlink_metadata().unwrap();
        let mut xattr = [0u8; 16];
        let xattr_len = lgetxattr(&path, "user.test", &mut xattr).ok();
        let hash = stat.is_file().then(|| blake3::hash(&fs::read(&path).unwrap()));
        let identity = (stat.mode(), stat.uid(), stat.gid(), stat.nlink(), stat.rdev());
        let rest = (stat.modified().unwrap(), xattr_len, xattr, hash, path.read_link().ok());
        (path.strip_prefix(root).unwrap().to_owned(), format!("{identity:?} {rest:?}"))
    };
    walk(root).into_iter().map(describe_file).collect()
}

fn populate(root: &Path) {
    fs::create_dir_all(root.join("dir/empty")).unwrap();
    fs::write(root.join("dir/file"), random(0, 600_000)).unwrap();
    fs::hard_link(root.join("dir/file"), root.join("link")).unwrap();
    fs::write(root.join(".gitignore"), "*").unwrap();
    fs::write(root.join(OsStr::from_bytes(b"dir.\xff\n\"\\")), "").unwrap();
    symlink("/etc/passwd", root.join("symlink")).unwrap();
    lchown(root.join("symlink"), Some(7), Some(8)).unwrap();
    let kinds = [FileType::Fifo, FileType::CharacterDevice, FileType::BlockDevice];
    for kind in kinds {
        mknodat(CWD, root.join(format!("{kind:?}")), kind, Mode::RUSR, 0x103).unwrap();
    }
    let sparse = File::create(root.join("sparse")).unwrap();
    sparse.write_all_at(b"data", 1_300_000).unwrap();
    sparse.set_len(3 << 20).unwrap();
    sparse.set_modified(std::time::UNIX_EPOCH - std::time::Duration::from_millis(1500)).unwrap();
    for (path, mode) in [("", 0o1770), ("dir", 0o2500), ("link", 0o4711), ("sparse", 0)] {
        let path = root.join(path);
        lchown(&path, Some(100_999), Some(70)).unwrap();
        lsetxattr(&path, "user.test", b"\0\xff", XattrFlags::empty()).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn restores_contents_metadata_and_holes() {
    let fixture = Fixture::new();
    populate(&fixture.source);
    assert_eq!(fixture.list().await.unwrap(), []);
    fixture.prepare().await.unwrap();
    let snapshot = fixture.backup().await.unwrap();
    assert_eq!((snapshot.hostname.as_str(), snapshot.consistency.as_str()), ("n1", "stop"));
    assert_eq!(snapshot.size_bytes, 1_200_001 + (3 << 20));
    assert_eq!(fixture.list().await.unwrap(), [snapshot]);
    let restored = fixture.restore(None, 0).await.unwrap();
    assert_eq!(describe(&restored), describe(&fixture.source));
    // restic creates holes only for whole chunks.
    assert!(restored.join("sparse").metadata().unwrap().blocks() * 512 < 1 << 20);
    assert_eq!(fixture.files("locks"), []);
}

#[tokio::test]
#[ignore = "needs root"]
async fn stores_changes_that_keep_the_modification_time_and_frees_old_data() {
    let fixture = Fixture::new();
    let path = fixture.source.join("changed");
    fs::write(fixture.source.join("unchanged"), random(0, 100_000)).unwrap();
    fs::write(&path, random(1, 200_000)).unwrap();
    fixture.prepare().await.unwrap();
    let first = fixture.backup().await.unwrap();
    let modified = path.metadata().unwrap().modified().unwrap();
    fs::write(&path, random(2, 200_000)).unwrap();
    File::open(&path).unwrap().set_modified(modified).unwrap();
    let second = fixture.backup().await.unwrap();
    assert!((200_000..210_000).contains(&second.added_bytes), "{second:?}");
    let restored = fixture.restore(Some(&first.id[..8]), 0).await.unwrap();
    assert!(fs::read(restored.join("changed")).unwrap() == random(1, 200_000));

    assert!(fixture.forget(0).await.unwrap_err().message.contains("at least one"));
    let before = fixture.list().await.unwrap();
    let retention = Retention { last: 1, min_age_seconds: 3600, ..Retention::default() };
    fixture.run_forget(Some(retention), Protected::default()).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), before, "recent backups are kept");
    fixture.forget(1).await.unwrap();
    assert!(fixture.stored_bytes() < 310_000);
    assert_eq!(fixture.restore(Some(&first.id), 0).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(describe(&fixture.restore(None, 0).await.unwrap()), describe(&fixture.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_wrong_password_insufficient_space_and_a_lost_config() {
    let mut fixture = Fixture::new();
    fs::write(fixture.source.join("file"), random(0, 100_000)).unwrap();
    fixture.prepare().await.unwrap();
    fixture.backup().await.unwrap();
    let error = fixture.restore(None, u64::MAX).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::InsufficientSpace);

    fixture.repository.password = "wrong".into();
    assert_eq!(fixture.prepare().await.unwrap_err().kind, ErrorKind::WrongPassword);
    assert_eq!(fixture.list().await.unwrap_err().kind, ErrorKind::WrongPassword);
    fs::remove_file(fixture.target.join("repo/config")).unwrap();
    assert!(fixture.prepare().await.unwrap_err().message.contains("already contains keys"));
    fs::remove_dir_all(&fixture.target).unwrap();
    assert_eq!(fixture.prepare().await.unwrap_err().kind, ErrorKind::Unreachable);
}

#[tokio::test]
#[ignore = "needs root"]
async fn restores_a_snapshot_that_a_user_has_created() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fs::write(fixture.source.join("file"), "data").unwrap();
    fixture.restic(&["backup", fixture.source.to_str().unwrap()]);

    let restored = fixture.restore(None, 0).await.unwrap();
    assert_eq!(fs::read(restored.join("file")).unwrap(), b"data");
    // This snapshot does not record the space that it needs.
    let error = fixture.restore(None, u64::MAX).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::InsufficientSpace);
}

#[tokio::test]
#[ignore = "needs root"]
async fn gives_up_on_an_unreachable_server() {
    let mut fixture = Fixture::new();
    fixture.repository.storage = Storage::S3(Bucket {
        endpoint: "http://127.0.0.1:1".into(),
        name: "backups".into(),
        prefix: "repo".into(),
        region: String::new(),
        ca_pem: String::new(),
        access_key_id: "id".into(),
        secret_access_key: "key".into(),
    });

    let error = fixture.prepare().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable, "{error}");
    assert!(error.message.contains("connection refused"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn stores_no_snapshot_if_a_file_cannot_be_read() {
    let mut fixture = Fixture::new();
    // Not even root can read `drivers_probe` in this directory.
    fixture.source = "/sys/bus/cpu".into();
    fixture.prepare().await.unwrap();

    let error = fixture.backup().await.unwrap_err();
    assert!(error.message.starts_with("failed to back up \"/drivers"), "{error}");
    assert_eq!(fixture.list().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs root"]
async fn stores_no_snapshot_if_the_target_is_full() {
    let fixture = Fixture::new();
    // The worker inherits the mount namespace of this thread.
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .unwrap();
    mount(Some("tmpfs"), &fixture.target, Some("tmpfs"), MsFlags::empty(), Some("size=64k"))
        .unwrap();
    fs::write(fixture.source.join("file"), random(0, 200_000)).unwrap();
    fixture.prepare().await.unwrap();
    let error = fixture.backup().await.unwrap_err();
    assert!(error.message.contains("no space left on device"), "{error}");
    assert_eq!(fixture.list().await.unwrap(), []);
    umount2(&fixture.target, MntFlags::MNT_DETACH).unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn symlink_in_the_target_does_not_lead_to_a_host_directory() {
    let fixture = Fixture::new();
    let outside = fixture.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    symlink(&outside, fixture.target.join("repo")).unwrap();
    assert_eq!(fixture.prepare().await.unwrap_err().kind, ErrorKind::Unreachable);
    assert_eq!(fixture.list().await.unwrap_err().kind, ErrorKind::Unreachable);
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn shrunk_backup_displaces_nothing_until_it_is_accepted() {
    let fixture = Fixture::new();
    let path = fixture.source.join("dump");
    fs::write(&path, random(0, 100_000)).unwrap();
    fixture.prepare().await.unwrap();
    let complete = fixture.backup().await.unwrap();

    fs::write(&path, "truncated").unwrap();
    for _ in 0..2 {
        let shrunk = fixture.backup().await.unwrap();
        assert_eq!(shrunk.shrunk_from_bytes, Some(100_000));
        fixture.forget(1).await.unwrap();
        assert_eq!(fixture.list().await.unwrap(), [complete.clone(), shrunk]);
    }

    let accepted = run(fixture.backup_job(Rounds::One, true)).await.unwrap().remove(0);
    fixture.forget(1).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), [accepted]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn empty_mount_point_does_not_get_a_new_repository() {
    let mut fixture = Fixture::new();
    for expected in [Expected::NonEmptyTarget, Expected::Repository] {
        fixture.repository.expected = expected;
        assert_eq!(fixture.prepare().await.unwrap_err().kind, ErrorKind::NotFound);
        assert_eq!(fixture.list().await.unwrap_err().kind, ErrorKind::NotFound);
        assert_eq!(fs::read_dir(&fixture.target).unwrap().count(), 0);
    }

    fs::create_dir(fixture.target.join("other")).unwrap();
    assert_eq!(fixture.prepare().await.unwrap_err().kind, ErrorKind::NotFound);
    fixture.repository.expected = Expected::NonEmptyTarget;
    fixture.prepare().await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn share_that_was_never_mounted_gets_no_repository() {
    let mut fixture = Fixture::new();
    fixture.repository.is_local = false;
    let error = fixture.prepare().await.unwrap_err();
    assert!(error.message.contains("is not on a network filesystem"), "{error}");
    assert_eq!(fs::read_dir(&fixture.target).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn leaves_out_excluded_paths_but_keeps_their_directories() {
    let mut fixture = Fixture::new();
    fs::create_dir(fixture.source.join("cache")).unwrap();
    for name in ["cache/.hidden", "cache.db", "app.log"] {
        fs::write(fixture.source.join(name), random(0, 10_000)).unwrap();
    }
    fixture.exclude = vec!["cache".into(), "app.log".into(), "absent".into()];
    fixture.prepare().await.unwrap();
    assert_eq!(fixture.backup().await.unwrap().size_bytes, 10_000);

    let restored = describe(&fixture.restore(None, 0).await.unwrap());
    assert_eq!(Vec::from_iter(restored.into_keys()), ["", "cache", "cache.db"].map(PathBuf::from));
}
