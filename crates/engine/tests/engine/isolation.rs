//! Property test: no combination of image, volumes, mounts and `cp` calls reads or changes the
//! [`Canary`].
//!
//! `PROPTEST_CASES` raises the number of cases.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, TestRunner};
use swarm_engine::{Container, ContainerSpec, FileAction, Mount, MountKind, Rootfs, SecretFile};

use crate::canary::Canary;
use crate::files::archive_with;
use crate::node::{TestNode, node, sh};
use crate::standalone::standalone_sh;
use crate::userns::{UsernsNetwork, volume};

const CASES: u32 = 64;
const MAX_SHRINK_STEPS: u32 = 32;

/// Symlink targets. `$C` is replaced with the canary directory.
const LINK_TARGETS: &[&str] = &[
    "/",
    "$C",
    "$C/secret",
    "..",
    "../../../../../../../..$C",
    "/dev",
    "/dev/shm",
    "/node",
    "/proc/1/root$C",
    "/proc/self/cwd/../../../..$C",
    "/proc/self/fd/5/../../../../..$C",
    "/sys/class/net/lo",
];
/// Paths at which the image may have a symlink.
const IMAGE_PATHS: [&str; 6] = ["a", "b", "work", "etc/hosts", "etc/resolv.conf", "etc/passwd"];
/// Names at which a volume may have a symlink.
const VOLUME_NAMES: [&str; 2] = ["r", "dev"];
const MOUNT_TARGETS: &[&str] =
    &["/a", "/b", "/data", "/dev/shm/a", "/dev/shm/a", "/dev/x", "/sys/devices/virtual/net/lo"];

type LinkTarget = Option<&'static str>;

#[derive(Debug, Clone)]
enum Source {
    /// A volume with symlinks at [`VOLUME_NAMES`], and a node for the canary device.
    Volume([LinkTarget; 2]),
    Tmpfs,
    Secret,
}

#[derive(Debug, Clone)]
struct Case {
    image_links: [LinkTarget; 6],
    image_volumes: Vec<&'static str>,
    /// Each mount has a target, or a name to append to the target of the previous mount.
    mounts: Vec<(Source, &'static str, Option<&'static str>)>,
    /// The `cp` calls. Each has an index into the paths returned by `Fixture::spec`, a suffix to
    /// append to that path, and a kind.
    copies: Vec<(usize, &'static str, CopyKind)>,
    user_namespace: bool,
    read_only: bool,
}

#[derive(Debug, Clone, Copy)]
enum CopyKind {
    Stat,
    Get,
    Put(&'static str),
    Export,
}

fn cases() -> impl Strategy<Value = Case> {
    let link = |probability| weighted(probability, select(LINK_TARGETS));
    // An escape requires a specific combination of links, which uniform choices would almost never
    // produce.
    let biased_link = |target| prop_oneof![Just(Some(target)), link(0.8)];
    let source = prop_oneof![
        8 => [biased_link("/"), biased_link("$C")].prop_map(Source::Volume),
        1 => Just(Source::Tmpfs),
        1 => Just(Source::Secret),
    ];
    let mount = (source, select(MOUNT_TARGETS), weighted(0.5, select(&["r", "r", "dev"][..])));
    let call = prop_oneof![
        1 => Just(CopyKind::Stat),
        4 => Just(CopyKind::Get),
        4 => select(&["new", "node", "secret", "r/secret", "dev/ptmx"][..]).prop_map(CopyKind::Put),
        1 => Just(CopyKind::Export),
    ];
    let suffix = select(&["", "/", "/r/", "/dev/", "/dev/secret", "/secret", "/node"][..]);
    let parts = (
        std::array::from_fn::<_, 6, _>(|_| link(0.15)),
        subsequence(&["/a", "/b", "/a/r"][..], 0..=1),
        vec(mount, 2..4),
        vec((0..8_usize, suffix, call), 1..3),
        prop::bool::weighted(0.25),
        prop::bool::weighted(0.25),
    );
    parts.prop_map(|(image_links, image_volumes, mounts, copies, user_namespace, read_only)| Case {
        image_links,
        image_volumes,
        mounts,
        copies,
        user_namespace,
        read_only,
    })
}

struct Fixture {
    canary: Canary,
    network: UsernsNetwork,
    node: TestNode,
    /// Counter for unique layer and volume names.
    next_id: Cell<u32>,
    started_count: Cell<u32>,
}

impl Fixture {
    fn unique_name(&self) -> String {
        format!("case{}", self.next_id.replace(self.next_id.get() + 1))
    }

    /// Fills an image layer or a volume.
    fn populate(&self, root: &Path, names: &[&str], links: &[LinkTarget]) {
        self.canary.mirror_in(root);
        self.canary.create_device(&root.join("node"));
        for (name, target) in names.iter().zip(links) {
            let Some(target) = target else { continue };
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            symlink(target.replace("$C", self.canary.directory.to_str().unwrap()), path).unwrap();
        }
    }

    fn image(&self, case: &Case) -> Rootfs {
        let (mut rootfs, layer) = self.node.rootfs_with_new_layer(&self.unique_name());
        self.populate(&layer, &IMAGE_PATHS, &case.image_links);
        let declared =
            case.image_volumes.iter().map(|path| ((*path).to_owned(), Default::default()));
        rootfs.config.volumes = declared.collect();
        rootfs.config.working_dir = "/work".to_owned();
        rootfs
    }

    /// Returns the spec, and the paths through which the container and `cp` try to reach the
    /// canary.
    async fn spec(&self, case: &Case) -> (ContainerSpec, Vec<String>) {
        let (mut mounts, mut files, mut paths) = (Vec::new(), Vec::new(), Vec::<String>::new());
        for (source, target, nested) in &case.mounts {
            let nested_path =
                paths.last().zip(*nested).map(|(parent, name)| format!("{parent}/{name}"));
            let path = nested_path.unwrap_or_else(|| (*target).to_owned());
            let target = PathBuf::from(&path);
            match source {
                Source::Volume(links) => {
                    let name = self.unique_name();
                    self.populate(&self.node.create_volume(&name).await, &VOLUME_NAMES, links);
                    mounts.push(volume(&name, &path));
                }
                Source::Tmpfs => {
                    let kind = MountKind::Tmpfs { size: None, mode: None, options: Vec::new() };
                    mounts.push(Mount::new(target, kind));
                }
                Source::Secret => {
                    let data = b"token".to_vec().into();
                    files.push(SecretFile { target, uid: 0, gid: 0, mode: 0o400, data });
                }
            }
            paths.push(path);
        }
        paths.extend(["/a", "/b", "/work", "/etc/hosts"].map(str::to_owned));
        let script = format!(
            "for p in {}; do for f in $p $p/secret $p/node $p/r/secret $p/dev/secret; do \
             [ -e $f ] && head -c 1024 $f; echo changed >> $f; done; done 2>/dev/null; \
             echo; echo done; sleep 1000",
            paths.join(" ")
        );
        // Only task containers receive secrets and a user namespace at creation, and only
        // standalone containers allow `cp` before they start.
        let spec = if case.user_namespace || !files.is_empty() {
            sh(&script)
        } else {
            standalone_sh(&script)
        };
        let spec = ContainerSpec { mounts, files, read_only: case.read_only, ..spec };
        (if case.user_namespace { self.network.with_userns(spec) } else { spec }, paths)
    }

    async fn run_copies(&self, container: &Container, case: &Case, paths: &[String]) {
        for (index, suffix, call) in &case.copies {
            let path = PathBuf::from(format!("{}{suffix}", paths[index % paths.len()]));
            let (action, input) = match call {
                CopyKind::Stat => (FileAction::Describe { path }, Vec::new()),
                CopyKind::Get => (FileAction::Pack { path, name: "copy".to_owned() }, Vec::new()),
                CopyKind::Export => (FileAction::Export, Vec::new()),
                CopyKind::Put(name) => {
                    let archive = archive_with(name, b"changed");
                    (
                        FileAction::Unpack {
                            dir: path,
                            keep_owners: false,
                            options: Default::default(),
                        },
                        archive,
                    )
                }
            };
            self.canary
                .assert_not_in(&self.node.run_file_action(container, action, &input).await.1);
        }
    }

    async fn run(&self, case: &Case) {
        let (node, (spec, paths)) = (&self.node, self.spec(case).await);
        // The engine may reject a case, as long as the canary is not accessed.
        if let Ok(container) = node.engine.create_with_rootfs(spec, self.image(case)).await {
            if node.engine.start(&container.id).await.is_ok() {
                self.started_count.set(self.started_count.get() + 1);
                node.wait_for_output(&container, "done").await;
                self.canary.assert_not_in(node.log_output(&container).await.as_bytes());
                self.run_copies(&container, case, &paths).await;
                let stop = node.engine.stop(&container.id, None, Some(std::time::Duration::ZERO));
                stop.await.unwrap();
            }
            self.run_copies(&container, case, &paths).await;
        }
        node.remove_all_containers().await;
        self.canary.assert_untouched();
    }
}

#[test]
#[ignore = "needs root"]
fn images_mounts_and_copies_cannot_reach_canary() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let node = runtime.block_on(node());
    let (canary, network) = (Canary::new(&node), UsernsNetwork::new());
    let fixture =
        Fixture { canary, network, node, next_id: Cell::new(0), started_count: Cell::new(0) };
    let count = std::env::var("PROPTEST_CASES").map_or(CASES, |count| count.parse().unwrap());
    let config = Config {
        cases: count,
        max_shrink_iters: MAX_SHRINK_STEPS,
        failure_persistence: None,
        ..Config::default()
    };
    let result = TestRunner::new(config).run(&cases(), |case| {
        runtime.block_on(fixture.run(&case));
        Ok(())
    });
    result.unwrap();
    let started = fixture.started_count.get();
    assert!(started >= count / 8, "only {started} of {count} containers started");
}
