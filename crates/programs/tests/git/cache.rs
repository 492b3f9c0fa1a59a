//! Checkouts that are kept between the commits of a stack.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use swarm_stack_source::{CheckoutCache, LoadOptions, Repository};
use tempfile::TempDir;

use crate::origin::{Origin, helper};

const PROJECT: [(&str, &str); 3] = [
    ("compose.yaml", "services:\n  web:\n    build: app\n"),
    ("app/Dockerfile", "FROM scratch\n"),
    ("app/main.c", "1\n"),
];
const LFS_POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 9\n";

/// The directory of a cache.
struct Node(TempDir);

impl Node {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn open(&self) -> CheckoutCache {
        CheckoutCache::open(self.0.path().to_owned()).unwrap()
    }

    /// Loads the repository as a newly started daemon does. Returns the digest of the build's inputs.
    async fn load(&self, repository: &Repository) -> String {
        let helper = helper().with_cache(self.open());
        let commit = helper.resolve(repository).await.unwrap();
        let options = LoadOptions { stack: "shop".into(), ..LoadOptions::default() };
        let (stack, _checkout) = helper.load(repository, &commit, &options).await.unwrap();
        stack.builds[0].input_digest.clone().unwrap()
    }

    fn checkouts(&self) -> Vec<PathBuf> {
        let mut entries: Vec<_> = fs::read_dir(self.0.path()).unwrap().flatten().collect();
        entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with("busy-"));
        entries.iter().map(|entry| entry.path().join("files")).collect()
    }

    /// Returns a path in the tmpfs of the only checkout.
    fn path(&self, path: &str) -> PathBuf {
        let [checkout] = &self.checkouts()[..] else { panic!("expected one checkout") };
        checkout.join(path)
    }

    /// Returns a value that differs for each file that was ever written.
    fn identity(&self, path: &str) -> (u64, SystemTime) {
        let file = self.path(path).metadata().unwrap();
        (file.ino(), file.modified().unwrap())
    }

    fn pack_bytes(&self) -> u64 {
        let packs = fs::read_dir(self.path("git/objects/pack")).unwrap();
        packs.map(|pack| pack.unwrap().metadata().unwrap().len()).sum()
    }

    /// Describes the types, modes, link targets and contents of the checked out files.
    fn describe_tree(&self) -> String {
        let script = r"find . -printf '%p %y %m %l\n' -type f -exec cksum {} + | sort";
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", script]).current_dir(self.path("tree")).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.open().trim(SystemTime::now() + Duration::from_secs(365 * 24 * 3600));
    }
}

/// Returns about 200 kB of text that compresses to no less than a third.
fn large_text() -> String {
    let numbers = (1..10_000_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string());
    numbers.collect::<Vec<_>>().join("\n")
}

/// Commits a submodule, which is available only if `.gitmodules` lists it.
fn commit_submodule(origin: &Origin, path: &str, commit: &str, is_available: bool) {
    fs::create_dir_all(origin.path().join(path)).unwrap();
    origin.git(&format!("update-index --add --cacheinfo 160000,{commit},{path}"));

    let modules =
        format!("[submodule \"a\"]\npath = {path}\nurl = {}\n", origin.server.url("public"));
    origin.commit(&[(".gitmodules", if is_available { modules.as_str() } else { "" })]);
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn unchanged_files_are_not_fetched_written_or_hashed_again() {
    let origin = Origin::new();
    let library = origin.commit(&[("large", &large_text())]);
    origin.commit(&PROJECT);
    commit_submodule(&origin, "app/lib", &library, true);
    let repository = origin.repository("public", "");

    let node = Node::new();
    let first = node.load(&repository).await;
    let identities = || ["tree/large", "tree/app/lib/large"].map(|path| node.identity(path));
    let (first_identities, first_bytes) = (identities(), node.pack_bytes());
    assert!(first_bytes > 50_000 && !node.path("home").exists());

    // The new contents have the same size.
    origin.commit(&[("app/main.c", "2\n")]);
    let second = node.load(&repository).await;
    assert_ne!(second, first);
    assert_eq!(identities(), first_identities);
    assert!(node.pack_bytes() < first_bytes + 10_000);

    // A damaged digest has an effect only if its file is not hashed again.
    let mut records = fs::read(node.path("digests/records")).unwrap();
    *records.last_mut().unwrap() ^= 1;
    fs::write(node.path("digests/records"), records).unwrap();
    assert_ne!(node.load(&repository).await, second);
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn reused_checkout_equals_a_new_one() {
    let origin = Origin::new();
    let first = origin.commit(&PROJECT);
    let repository = origin.repository("public", "");
    let node = Node::new();
    node.load(&repository).await;
    fs::write(node.path("marker"), "").unwrap();

    let write = |path: &str, text: &str| drop(origin.commit(&[(path, text)]));
    let remove = |path: &str| {
        origin.git(&format!("rm -q -r --cached {path}"));
        origin.git("clean -q -ffd");
        origin.commit(&[]);
    };
    let steps: [(&str, &dyn Fn()); 14] = [
        ("same size", &|| write("app/main.c", "2\n")),
        ("attributes", &|| write("app/.gitattributes", "*.c text eol=crlf\n")),
        ("no attributes", &|| remove("app/.gitattributes")),
        ("link", &|| {
            symlink("../app", origin.path().join("app/dir")).unwrap();
            origin.commit(&[]);
        }),
        ("link becomes a directory", &|| {
            remove("app/dir");
            write("app/dir/main.c", "3\n");
        }),
        ("LFS file", &|| write("model", LFS_POINTER)),
        ("missing submodule", &|| commit_submodule(&origin, "lib", &first, false)),
        ("unchanged placeholders", &|| write("app/main.c", "4\n")),
        ("available submodule", &|| commit_submodule(&origin, "lib", &first, true)),
        ("missing again", &|| commit_submodule(&origin, "lib", &first, false)),
        ("no submodule", &|| remove("lib")),
        ("LFS file becomes a file", &|| write("model", "weights")),
        ("executable", &|| {
            origin.git("update-index --chmod=+x app/main.c");
            origin.git("commit -q -m change");
        }),
        ("forced push", &|| drop(origin.git(&format!("reset -q --hard {first}")))),
    ];

    for (name, step) in steps {
        step();
        let fresh = Node::new();
        assert_eq!(node.load(&repository).await, fresh.load(&repository).await, "{name}");
        assert_eq!(node.describe_tree(), fresh.describe_tree(), "{name}");
        assert!(node.path("marker").exists(), "{name}: the checkout should have been reused");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn damaged_foreign_and_expired_checkouts_are_discarded() {
    let origin = Origin::new();
    origin.commit(&PROJECT);
    let repository = origin.repository("public", "");
    let node = Node::new();
    let expected = node.load(&repository).await;

    fs::write(node.path("git/index"), "damaged").unwrap();
    assert_eq!(node.load(&repository).await, expected);

    fs::write(node.path("marker"), "").unwrap();
    node.load(&Repository { known_hosts: "other".into(), ..repository }).await;
    assert!(!node.path("marker").exists());

    let after_days = |days: u64| SystemTime::now() + Duration::from_secs(days * 24 * 3600);
    node.open().trim(after_days(1));
    assert_eq!(node.checkouts().len(), 1);
    node.open().trim(after_days(5));
    assert!(node.checkouts().is_empty());
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn checkout_of_a_removed_stack_is_deleted() {
    let origin = Origin::new();
    origin.commit(&PROJECT);
    let node = Node::new();
    node.load(&origin.repository("public", "")).await;

    let cache = node.open();
    cache.retain(&["blog".to_owned(), "shop".to_owned()].into());
    assert_eq!(node.checkouts().len(), 1);
    cache.retain(&["blog".to_owned()].into());
    assert!(node.checkouts().is_empty());
}
