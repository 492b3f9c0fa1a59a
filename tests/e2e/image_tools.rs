//! Images round-trip unchanged through third-party tools.

use support::{Cluster, REGISTRY_ADDR, Registry, find_on_path};
use tempfile::TempDir;

/// A host and a working directory for the tools.
struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    fn with_tools(tools: &[&str]) -> Self {
        for tool in tools {
            find_on_path(tool);
        }
        let dir = TempDir::new().expect("failed to create temp directory");
        Self { cluster: Cluster::with_busybox(1, 0), dir }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Runs a shell command in the working directory.
    fn run(&self, line: &str) -> String {
        let line = format!("set -e; cd {}; export TMPDIR=/var/tmp; {line}", self.path(""));
        self.cluster.run_on_host("m1", &line).ok()
    }

    fn ctl(&self, args: &[&str]) -> String {
        self.cluster.ctl("m1", args).ok()
    }

    /// Saves an image and returns its digest from the archive's index.
    fn save(&self, image: &str, archive: &str) -> String {
        self.ctl(&["image", "save", "-o", &self.path(archive), image]);
        self.run(&format!("tar -xOf {archive} index.json | grep -o 'sha256:[0-9a-f]*'"))
    }
}

#[test]
#[ignore = "needs root, skopeo, umoci"]
fn loads_umoci_image_with_tag_and_digest() {
    let fixture = Fixture::with_tools(&["umoci", "skopeo"]);
    fixture.save("busybox", "ours.tar");
    fixture.run(
        "mkdir layout; tar -C layout -xf ours.tar; \
         umoci config --image layout:latest --tag changed --config.env ADDED=1; \
         tar -C layout -cf changed.tar .",
    );
    let loaded = fixture.ctl(&["image", "load", "-i", &fixture.path("changed.tar")]);
    assert_eq!(loaded, "Loaded image: busybox:latest\nLoaded image: busybox:changed");
    let format = "{{json .Config.Env}}";
    let env = fixture.ctl(&["image", "inspect", "--format", format, "busybox:changed"]);
    assert!(env.contains("ADDED=1"), "{env}");
    let digest = fixture.run("skopeo inspect --format '{{.Digest}}' oci:layout:changed");
    assert_eq!(fixture.save("busybox:changed", "again.tar"), digest);
}

#[test]
#[ignore = "needs root, buildah, docker-registry, skopeo"]
fn buildah_multi_platform_image_survives_load_and_push() {
    let fixture = Fixture::with_tools(&["buildah", "skopeo"]);
    let _registry = Registry::start(&fixture.cluster, "m1");
    let image = format!("{REGISTRY_ADDR}/tools/both:1");
    let digest = fixture.run(&format!(
        "b() {{ buildah --root $PWD/store --runroot $PWD/run --storage-driver vfs \"$@\"; }}; \
         b manifest create both:1 > log; echo content > file; \
         for arch in amd64 arm64; do \
             c=$(b from scratch); b copy -q $c file /$arch >> log; \
             b config --arch $arch --annotation org.example.by=me $c; \
             b commit -q $c $arch:1 >> log; b manifest add both:1 localhost/$arch:1 >> log; \
         done; \
         b manifest push -q --all both:1 oci-archive:$PWD/both.tar:{image} >> log; \
         tar -xOf both.tar index.json | grep -o 'sha256:[0-9a-f]*'"
    ));
    let loaded = fixture.ctl(&["image", "load", "-i", &fixture.path("both.tar")]);
    assert_eq!(loaded, format!("Loaded image: {image}"));
    assert_eq!(fixture.save(&image, "again.tar"), digest);
    let pushed = fixture.ctl(&["push", &image]);
    assert!(pushed.contains(&digest), "{pushed}");
    let output = fixture.run(&format!(
        "skopeo inspect --raw --tls-verify=false docker://{image} | tee raw | sha256sum; \
         grep -o '\"arm64\"' raw"
    ));
    let hex = digest.trim_start_matches("sha256:");
    assert!(output.starts_with(hex) && output.contains("arm64"), "{output}");
}
