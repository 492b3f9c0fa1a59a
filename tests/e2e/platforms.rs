//! Building, tagging, pushing and pulling multi-platform images.

use serde_json::Value;
use support::{Cluster, find_on_path};
use tempfile::TempDir;

/// Returns the architectures listed in an image index.
fn architectures(index: &str) -> Vec<String> {
    let index: Value = serde_json::from_str(index).expect(index);
    let manifests = index["manifests"].as_array().expect("index should have manifests").iter();
    manifests
        .map(|manifest| {
            manifest["platform"]["architecture"]
                .as_str()
                .expect("manifest should have an architecture")
                .to_owned()
        })
        .collect()
}

#[test]
#[ignore = "needs root, docker-registry"]
fn multi_platform_build_pushes_image_index() {
    find_on_path("docker-registry");
    let cluster = Cluster::with_busybox(2, 0);
    cluster.ctl("m1", &["registry", "create"]).ok();
    let dir = TempDir::new().expect("failed to create temp directory");
    let path = dir.path().display().to_string();
    let write = |text: &str| std::fs::write(dir.path().join("Dockerfile"), text).unwrap();
    write("FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /\nLABEL for=$TARGETARCH\n");
    let platforms = "linux/amd64,linux/arm64";
    let build = ["build", "--push", "--platform", platforms, "-t", "tools/files:1", &path];
    let output = cluster.ctl("m1", &build).ok();
    assert!(output.contains("Building for linux/arm64 on this node"), "{output}");

    let image = "localhost:5000/tools/files:1";
    let inspect = |node: &str, name: &str| cluster.ctl(node, &["manifest", "inspect", name]).ok();
    assert_eq!(architectures(&inspect("m1", image)), ["amd64", "arm64"]);
    // The other manager does not have the image, so it queries the registry.
    assert_eq!(inspect("m2", image), inspect("m1", image));
    let label = |node: &str| {
        let format = "{{.Architecture}} {{.Config.Labels.for}}";
        cluster.ctl(node, &["image", "inspect", "--format", format, image]).ok()
    };
    cluster.ctl("m2", &["pull", image]).ok();
    assert_eq!((label("m2"), label("m1")), (label("m1"), label("m2")));
    cluster.ctl("m2", &["pull", "--platform", "linux/arm64", image]).ok();
    assert_eq!(label("m2"), "arm64 arm64");

    let create = ["manifest", "create", "localhost:5000/all:1", "busybox", image];
    cluster.ctl("m1", &create).ok();
    let annotate_args = ["--arch", "arm", "--variant", "v7", "localhost:5000/all:1", "busybox"];
    cluster.ctl("m1", &[&["manifest", "annotate"][..], &annotate_args].concat()).ok();
    let pushed = cluster.ctl("m1", &["manifest", "push", "--purge", "localhost:5000/all:1"]).ok();
    assert!(pushed.contains("digest: sha256:"), "{pushed}");
    let mut actual = architectures(&inspect("m1", "localhost:5000/all:1"));
    actual.sort();
    assert_eq!(actual, ["amd64", "arm"]);
}

#[test]
#[ignore = "needs root"]
fn foreign_platform_run_step_requires_emulator() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = TempDir::new().expect("failed to create temp directory");
    let path = dir.path().display().to_string();
    std::fs::write(dir.path().join("Dockerfile"), "FROM scratch\nRUN [\"/x\"]\n").unwrap();
    // No emulator exists for this platform.
    let error = cluster.ctl("m1", &["build", "--platform", "linux/none", &path]).failure();
    assert!(error.contains("cannot run commands for linux/none"), "{error}");
    assert!(error.contains("qemu-user-static"), "{error}");
}
