//! Loading images from archives, a registry and other nodes.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, REGISTRY_ADDR, Registry, SignedImages, TRUSTED_KEY, busybox};

fn shell(line: &str) -> String {
    Outcome::run(Command::new("sh").args(["-euc", line])).ok()
}

/// Returns `repository:tag` for every image on a node, sorted.
fn images(cluster: &Cluster, node: &str) -> Vec<String> {
    let output = cluster.ctl(node, &["image", "ls", "--format", "{{.Repository}}:{{.Tag}}"]).ok();
    let mut names: Vec<String> = output.lines().map(str::to_owned).collect();
    names.sort();
    names
}

/// Unpacks the busybox image into `dir` and returns the path of its only layer.
fn extract_layer(dir: &Path) -> PathBuf {
    let (dir, archive) = (dir.display(), busybox());
    let archive = archive.display();
    let name = shell(&format!(
        "cd {dir}; tar -xf {archive}; ls | grep '^[0-9a-f]*[.]tar$'; chmod -R u+rwX ."
    ));
    PathBuf::from(format!("{dir}/{name}"))
}

/// Creates a tar archive of the busybox image in OCI layout and returns its path.
fn create_oci_archive(dir: &Path) -> PathBuf {
    let layer = extract_layer(dir);
    let out = dir.join("layout.tar");
    let script = format!(
        r#"cd {dir}; mkdir -p o/blobs/sha256; cp {layer} o/blobs/sha256/$(basename {layer} .tar)
        config=$(basename $(ls | grep '^[0-9a-f]\{{64\}}[.]json$') .json)
        cp $config.json o/blobs/sha256/$config
        part() {{ printf '{{"mediaType":"%s","digest":"sha256:%s","size":%s%s}}' "$1" "$2" \
            $(stat -c %s o/blobs/sha256/$2) "$3"; }}
        k=application/vnd.oci.image
        printf '{{"schemaVersion":2,"mediaType":"%s","config":%s,"layers":[%s]}}' \
            $k.manifest.v1+json "$(part $k.config.v1+json $config '')" \
            "$(part $k.layer.v1.tar $(basename {layer} .tar) '')" >m
        manifest=$(sha256sum m | cut -d' ' -f1); mv m o/blobs/sha256/$manifest
        name=',"annotations":{{"org.opencontainers.image.ref.name":"laid:out"}}'
        printf '{{"schemaVersion":2,"manifests":[%s]}}' \
            "$(part $k.manifest.v1+json $manifest "$name")" >o/index.json
        echo '{{"imageLayoutVersion":"1.0.0"}}' >o/oci-layout
        tar -C o -cf {out} ."#,
        dir = dir.display(),
        layer = layer.display(),
        out = out.display(),
    );
    shell(&script);
    out
}

#[test]
#[ignore = "needs root"]
fn images_are_loaded_imported_tagged_run_and_removed() {
    let cluster = Cluster::new(1, 0);
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let load = |archive: &Path| {
        cluster.ctl("m1", &["image", "load", "-i", &archive.display().to_string()]).ok()
    };
    assert_eq!(load(&busybox()), "Loaded image: busybox:latest");
    assert_eq!(load(&create_oci_archive(dir.path())), "Loaded image: laid:out");
    let rootfs = extract_layer(dir.path()).display().to_string();
    let change = r#"CMD ["/bin/echo", "imported"]"#;
    cluster.ctl("m1", &["image", "import", "-c", change, &rootfs, "tree:1"]).ok();
    cluster.ctl("m1", &["image", "tag", "tree:1", "wood:2"]).ok();
    assert_eq!(images(&cluster, "m1"), ["busybox:latest", "laid:out", "tree:1", "wood:2"]);

    for image in ["busybox", "laid:out"] {
        let name = &image[..4];
        let args = ["--name", name, "--restart-condition", "none", image, "echo", "hello"];
        cluster.create_service("m1", &args);
        cluster.wait_logged("m1", name, "| hello");
    }
    cluster.create_service("m1", &["--name", "wood", "--restart-condition", "none", "wood:2"]);
    cluster.wait_logged("m1", "wood", "| imported");

    cluster.ctl("m1", &["image", "rm", "tree:1"]).ok();
    assert_eq!(images(&cluster, "m1"), ["busybox:latest", "laid:out", "wood:2"]);
    let error = cluster.ctl("m1", &["image", "rm", "tree:1"]).failure();
    assert!(error.contains("tree:1"), "{error}");
    cluster.ctl("m1", &["service", "rm", "wood"]).ok();
    support::eventually("the unused image can be removed", || {
        let removed = cluster.ctl("m1", &["image", "rm", "wood:2"]);
        if removed.code == Some(0) { Ok(()) } else { Err(removed.stderr) }
    });
    assert_eq!(images(&cluster, "m1"), ["busybox:latest", "laid:out"]);
    let junk = dir.path().join("layout.tar").with_file_name("junk");
    std::fs::write(&junk, "not an archive").expect("failed to write file");
    let junk = junk.display().to_string();
    let error = cluster.ctl("m1", &["image", "load", "-i", &junk]).failure();
    assert!(error.contains("archive"), "{error}");
    assert_eq!(images(&cluster, "m1"), ["busybox:latest", "laid:out"]);
}

#[test]
#[ignore = "needs root, docker-registry"]
fn pulls_fall_back_to_peers_without_registry() {
    let cluster = Cluster::new(1, 2);
    let signing = SignedImages::start(&cluster, "m1");
    let image = signing.registry.push(&busybox(), "tools/busybox", "1");
    let pulled = cluster.ctl("m1", &["image", "pull", &image]).ok();
    assert!(pulled.contains(&image), "{pulled}");
    let missing = format!("{REGISTRY_ADDR}/tools/busybox:none");
    let error = cluster.ctl("m1", &["image", "pull", &missing]).failure();
    assert!(error.contains(&missing) && error.contains("not found"), "{error}");

    let placement = ["--constraint", "node.hostname==m1", "--restart-condition", "none"];
    cluster.create_service("m1", &[&placement[..], &["--name", "lost", &missing, "true"]].concat());
    let rejected = cluster.wait_task_error("m1", "lost", "not found");
    assert!(rejected.error.contains(&missing), "{rejected:?}");
    assert_eq!(rejected.current_state, "Rejected");

    let rule = format!("{REGISTRY_ADDR}/shop");
    let add = ["trust", "policy", "add", "--allow-unmatched", "--key", TRUSTED_KEY, &rule];
    cluster.ctl("m1", &add).ok();
    let [_, modified] = ["intact", "modified"].map(|name| {
        let image = signing.signed(&format!("shop/{name}"));
        cluster.ctl("m1", &["image", "pull", &image.reference]).ok();
        let flags = ["--name", name, "--replicas", "0", "--constraint", "node.hostname==w1"];
        cluster.create_service("m1", &[&flags[..], &[&image.reference, "sleep", "1000"]].concat());
        image
    });
    signing.modify_pulled_layer(&modified);
    let next = signing.unsigned("tools/next");
    cluster.ctl("m1", &["image", "pull", &next.reference]).ok();

    drop(signing);

    // The tag may have moved, so only a digest is accepted now.
    let digests =
        cluster.ctl("m1", &["image", "inspect", "-f", "{{json .RepoDigests}}", &image]).ok();
    let digest = digests.split("tools/busybox@").nth(1).and_then(|rest| rest.split('"').next());
    let pinned = format!("{image}@{}", digest.expect("a pulled image should have a digest"));
    let global = ["--name", "s", "--mode", "global", &pinned, "sleep", "1000"];
    cluster.create_service("m1", &global);
    cluster.wait_running("m1", "s", 3);
    assert_eq!(images(&cluster, "w2").len(), 1, "w2 should have fetched the image from a peer");

    // The update stops after one task, so at least one worker gets the image only by a prefetch.
    let update = ["service", "update", "-d", "--update-delay", "1h", "--image", &next.pinned()];
    cluster.ctl("m1", &[&update[..], &["s"]].concat()).ok();
    support::eventually("both workers have the next image", || {
        let listed = ["w1", "w2"].map(|node| images(&cluster, node));
        if listed.iter().all(|names| names.len() == 2) {
            Ok(())
        } else {
            Err(format!("{listed:?}"))
        }
    });

    // A peer can supply a signed image, but no other content under its digest.
    cluster.ctl("m1", &["service", "scale", "-d", "intact=1", "modified=1"]).ok();
    cluster.wait_running("m1", "intact", 1);
    let rejected = cluster.wait_task_error("m1", "modified", &modified.digest);
    assert_eq!(rejected.current_state, "Rejected");
}

#[test]
#[ignore = "needs root"]
fn image_on_one_node_is_distributed_by_digest() {
    let cluster = Cluster::new(2, 1);
    cluster.load_busybox("m2");
    assert_eq!(images(&cluster, "w1"), Vec::<String>::new());
    // The manager does not have the image, so it queries the nodes for the digest. It then gets a
    // spare copy, although no task needs one.
    cluster.create_service("m1", &["--name", "idle", "--replicas", "0", "busybox"]);
    support::eventually("m1 has a copy", || match images(&cluster, "m1") {
        images if images.len() == 1 => Ok(()),
        images => Err(format!("{images:?}")),
    });

    cluster.create_service("m1", &["--name", "s", "--mode", "global", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 3);
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    let image = cluster.ctl("m1", &["service", "inspect", "--format", format, "s"]).ok();
    assert!(image.starts_with("busybox:latest@sha256:"), "{image}");
    let ids = |node| cluster.ctl(node, &["image", "ls", "-q", "--no-trunc"]).ok();
    assert_eq!(ids("w1"), ids("m2"));

    cluster.create_service("m1", &["--name", "lost", "nowhere/to-be:found", "true"]);
    let rejected = cluster.wait_task_error("m1", "lost", "nowhere/to-be:found");
    assert!(rejected.error.contains("no reachable node has the image"), "{rejected:?}");
}

#[test]
#[ignore = "needs root, docker-registry"]
fn image_gc_removes_only_unused_pullable_images() {
    // Any disk exceeds a 1% threshold.
    let cluster = Cluster::with_flags(1, 0, "--image-gc 1:0");
    let _registry = Registry::start(&cluster, "m1");
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let path = dir.path().display().to_string();
    let build = |name: &str| {
        std::fs::write(dir.path().join("Dockerfile"), "FROM busybox\nCOPY . /\n").unwrap();
        std::fs::write(dir.path().join("name"), name).unwrap();
        cluster.ctl("m1", &["build", "-t", name, &path]).ok();
    };
    let names = ["unused", "used"].map(|name| format!("{REGISTRY_ADDR}/{name}:1"));
    for name in &names {
        build(name);
        cluster.ctl("m1", &["push", name]).ok();
    }
    build("only-here:1");
    cluster.create_service("m1", &["--name", "s", &names[1], "sleep", "1000"]);
    cluster.wait_running("m1", "s", 1);
    let blobs = cluster.state_dir("m1").join("images/blobs/sha256").display().to_string();
    shell(&format!("touch -d '2 hours ago' {blobs}/*"));
    support::eventually("the unused image is removed", || {
        let remaining = images(&cluster, "m1");
        if remaining.contains(&names[0]) { Err(format!("{remaining:?}")) } else { Ok(()) }
    });
    assert_eq!(images(&cluster, "m1"), [names[1].as_str(), "busybox:latest", "only-here:1"]);
}
