//! Builds realistic Dockerfiles and compares the images with Docker's.
//!
//! `dockerfiles/NAME.txt` is a listing of the image that Docker 20.10 with BuildKit built from
//! `dockerfiles/NAME.Dockerfile`. If `DOCKERFILES_BY` is set to the address of a Docker daemon,
//! that daemon runs the builds and the listings are regenerated. Listings for features that Docker
//! 20.10 does not support are written manually.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use parking_lot::Mutex;
use serde_json::Value;
use support::{Cluster, Outcome, find_tool, workspace};
use tar::{Archive, Entry, EntryType};
use tempfile::TempDir;

const REFERENCE_HOST_VAR: &str = "DOCKERFILES_BY";
/// Number of concurrent builds.
const MAX_CONCURRENCY: usize = 4;
/// Default build context directory.
const DEFAULT_CONTEXT: &str = "project";
/// First-line directive that selects a different context directory.
const CONTEXT_DIRECTIVE: &str = "# context: ";
/// First-line directive that marks a manually written listing and states the reason.
const MANUAL_DIRECTIVE: &str = "# manual: ";
/// Unix timestamp that separates copied files (older) from files created during the build.
const COPIED_MTIME_CUTOFF: u64 = 1_600_000_000;
/// Maximum size, in bytes, of a file that is included verbatim in a listing.
const MAX_INLINE_SIZE: u64 = 300;
/// Paths that the runtime adds to containers and that are not part of the image.
const RUNTIME_PATHS: [&str; 8] = [
    "/.dockerenv",
    "/dev",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/mtab",
    "/etc/resolv.conf",
    "/proc",
    "/sys",
];

/// Docker CLI and the engine it connects to.
struct Docker {
    binary: PathBuf,
    host: String,
    /// The cluster under test, or `None` if the engine is Docker.
    cluster: Option<Cluster>,
}

impl Docker {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env("DOCKER_HOST", &self.host).env("DOCKER_BUILDKIT", "1");
        command
    }

    fn run(&self, args: &[&str]) -> String {
        Outcome::run(&mut self.command(args)).ok()
    }

    /// Builds an image and returns its listing. A second build must be fully cached.
    fn build_listing(
        &self,
        dockerfile: &Path,
        context: &Path,
        base_files: &BTreeSet<String>,
    ) -> String {
        let text = fs::read_to_string(dockerfile).expect("failed to read Dockerfile");
        let dir = text.lines().next().and_then(|line| line.strip_prefix(CONTEXT_DIRECTIVE));
        let context = context.join(dir.unwrap_or(DEFAULT_CONTEXT)).display().to_string();
        let name = dockerfile
            .file_stem()
            .expect("Dockerfile should have a file name")
            .to_string_lossy()
            .to_lowercase();
        let file = dockerfile.display().to_string();
        let args = ["build", "-q", "-t", &name, "-f", &file, &context];
        // `swarmctl` follows the rules of BuildKit, and starts faster than buildx.
        let build = || match &self.cluster {
            Some(cluster) => cluster.ctl("m1", &args).ok(),
            None => self.run(&args),
        };
        let id = build();
        assert_eq!(build(), id, "second build of {name} was not cached");
        let mut listing = self.config_listing(&name);
        for line in self.file_listing(&name).difference(base_files) {
            listing += line;
            listing.push('\n');
        }
        listing
    }

    fn config_listing(&self, image: &str) -> String {
        let text = self.run(&["inspect", "-f", "{{json .Config}}", image]);
        let config: BTreeMap<String, Value> = serde_json::from_str(&text).expect("invalid JSON");
        let names = [
            "Cmd",
            "Entrypoint",
            "Env",
            "ExposedPorts",
            "Healthcheck",
            "Labels",
            "OnBuild",
            "Shell",
            "StopSignal",
            "User",
            "Volumes",
            "WorkingDir",
        ];
        let mut listing = String::new();
        for (name, mut value) in config.into_iter().filter(|(name, _)| names.contains(&&**name)) {
            if let Some(object) = value.as_object_mut() {
                object.retain(|_, value| *value != 0);
            }
            let is_empty = ["null", "\"\"", "[]", "{}"].contains(&&*value.to_string());
            if !is_empty {
                listing += &format!("{name} {value}\n");
            }
        }
        listing
    }

    /// Returns a description of each file in an image.
    fn file_listing(&self, image: &str) -> BTreeSet<String> {
        let container = self.run(&["create", image, "none"]);
        let output =
            self.command(&["export", &container]).output().expect("failed to run docker export");
        self.run(&["rm", "-v", &container]);
        let mut archive = Archive::new(output.stdout.as_slice());
        let mut files: BTreeMap<PathBuf, String> = BTreeMap::new();
        for entry in archive.entries().expect("failed to read archive") {
            let mut entry = entry.expect("failed to read archive entry");
            // Strip the trailing slash that Docker appends to directory names.
            let path: PathBuf = Path::new("/")
                .join(entry.path().expect("invalid entry path"))
                .components()
                .collect();
            let description = match entry.header().entry_type() {
                EntryType::Link => {
                    let target = entry
                        .link_name()
                        .expect("invalid link name")
                        .expect("link should have a target");
                    files[&Path::new("/").join(target)].clone()
                }
                _ => describe_entry(&mut entry),
            };
            files.insert(path, description);
        }
        files.retain(|path, _| !RUNTIME_PATHS.iter().any(|prefix| path.starts_with(prefix)));
        files
            .into_iter()
            .map(|(path, description)| format!("{} {description}", path.display()))
            .collect()
    }
}

fn describe_entry(entry: &mut Entry<'_, &[u8]>) -> String {
    let header = entry.header().clone();
    let (mode, uid) =
        (header.mode().expect("invalid mode") & 0o7777, header.uid().expect("invalid UID"));
    let owner = format!("{uid}:{}", header.gid().expect("invalid GID"));
    let contents = match header.entry_type() {
        EntryType::Directory => return format!("dir {mode:o} {owner}"),
        EntryType::Symlink => {
            let target = entry
                .link_name()
                .expect("invalid link name")
                .expect("link should have a target")
                .into_owned();
            return format!("-> {} {owner}", target.display());
        }
        EntryType::Regular if entry.size() <= MAX_INLINE_SIZE => {
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(entry, &mut bytes).expect("failed to read entry");
            String::from_utf8(bytes).map_or("binary".into(), |text| format!("{text:?}"))
        }
        EntryType::Regular => format!("{} bytes", entry.size()),
        other => format!("{other:?}"),
    };
    let extensions =
        entry.pax_extensions().expect("invalid PAX extensions").into_iter().flatten().flatten();
    let has_extension =
        |name: &str| extensions.filter_map(|item| item.key().ok()).any(|item| item.ends_with(name));
    let caps = if has_extension("security.capability") { " with capabilities" } else { "" };
    let origin =
        if header.mtime().expect("invalid mtime") < COPIED_MTIME_CUTOFF { " copied" } else { "" };
    format!("{mode:o} {owner}{caps}{origin} {contents}")
}

#[test]
#[ignore = "needs root, docker"]
fn built_images_match_docker() {
    let binary = find_tool("docker");
    let dir = workspace().join("tests/e2e/dockerfiles");
    let context = TempDir::new().expect("failed to create temp directory");
    let mut create_context = Command::new("sh");
    Outcome::run(create_context.arg(dir.join("context.sh")).current_dir(context.path())).ok();
    let (reference_host, mut cluster) = (std::env::var(REFERENCE_HOST_VAR).ok(), None);
    let host = reference_host.clone().unwrap_or_else(|| {
        let cluster = cluster.insert(Cluster::unjoined(1));
        cluster.load_busybox("m1");
        format!("unix://{}", cluster.docker_socket("m1").display())
    });
    let docker = Docker { binary, host, cluster };
    let base_files = docker.file_listing("busybox");
    let entries =
        fs::read_dir(&dir).expect("failed to list Dockerfiles").flatten().map(|entry| entry.path());
    let is_manual = |path: &Path| {
        fs::read_to_string(path).expect("failed to read Dockerfile").starts_with(MANUAL_DIRECTIVE)
    };
    let should_build = |path: &PathBuf| {
        path.extension().is_some_and(|ext| ext == "Dockerfile")
            && !(reference_host.is_some() && is_manual(path))
    };
    let files: Vec<PathBuf> = entries.filter(should_build).collect();
    let (queue, diffs) = (Mutex::new(files.iter()), Mutex::new(Vec::new()));
    let work = || {
        while let Some(file) = { queue.lock().next() } {
            let listing = docker.build_listing(file, context.path(), &base_files);
            let expected = file.with_extension("txt");
            if reference_host.is_some() {
                fs::write(&expected, listing).expect("failed to write listing");
            } else {
                let expected = fs::read_to_string(&expected).expect("failed to read listing");
                diffs.lock().extend(difference(file, &expected, &listing));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..MAX_CONCURRENCY {
            scope.spawn(work);
        }
    });
    let diffs = diffs.into_inner();
    assert!(diffs.is_empty(), "{}", diffs.join("\n"));
}

/// Returns the lines that occur in only one of two listings, or `None` if they match.
fn difference(file: &Path, expected: &str, actual: &str) -> Option<String> {
    let (expected, actual): (BTreeSet<&str>, BTreeSet<&str>) =
        (expected.lines().collect(), actual.lines().collect());
    let missing = expected.difference(&actual).map(|line| format!("  Docker: {line}"));
    let extra = actual.difference(&expected).map(|line| format!("  here:   {line}"));
    let lines: Vec<String> = missing.chain(extra).collect();
    (!lines.is_empty()).then(|| format!("{}\n{}", file.display(), lines.join("\n")))
}
