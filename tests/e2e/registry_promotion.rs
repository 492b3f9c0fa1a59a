//! `registry promote` and pull-through caches.

use std::fs;

use support::{BackgroundProcess, Cluster, OTHER_KEY, SignedImages, TRUSTED_KEY, eventually};
use tempfile::TempDir;

/// Name of the cached registry. It does not resolve, so a pull can succeed only through the cache.
const UPSTREAM: &str = "upstream.invalid";

#[test]
#[ignore = "needs root, docker-registry"]
fn images_are_promoted_with_signatures_and_pulled_through_cache() {
    // The upstream registry binds the address at which both nodes reach m1.
    let cluster = Cluster::on_lan(1, 1);
    let images = SignedImages::start(&cluster, "m1");
    cluster.ctl("m1", &["registry", "create", "--port", "5100"]).ok();
    promotes_between_registries(&cluster, &images);
    promotes_all_platforms(&cluster);
    caches_upstream_registry(&cluster, &images);
}

fn signers(cluster: &Cluster, image: &str) -> String {
    cluster.ctl("m1", &["image", "verify", "--format", "{{.SignedBy}}", image]).ok()
}

fn promotes_between_registries(cluster: &Cluster, images: &SignedImages<'_>) {
    let promote = |from: &str, to: &str| cluster.ctl("m1", &["registry", "promote", from, to]);
    cluster
        .ctl(
            "m1",
            &[
                "trust",
                "policy",
                "add",
                "--allow-unmatched",
                "--key",
                TRUSTED_KEY,
                "localhost:5100/prod",
            ],
        )
        .ok();
    let run = |name: &str, image: &str| {
        let flags = ["service", "create", "--constraint", "node.role==worker", "--name", name];
        cluster.ctl("m1", &[&flags[..], &[image, "sleep", "1000"]].concat())
    };
    let signed = images.signed("staging/web");
    let copy = promote(&signed.reference, "prod/web:1").ok();
    assert_eq!(copy, format!("localhost:5100/prod/web:1@{}", signed.digest));
    assert_eq!(promote(&signed.pinned(), "prod/web:1").ok(), copy);
    run("web", "localhost:5100/prod/web:1").ok();

    // A promotion adds no signer that the source lacks.
    let other = images.signed_by("staging/other", OTHER_KEY);
    assert_eq!(signers(cluster, &promote(&other.reference, "prod/other:1").ok()), OTHER_KEY);
    let forged = images.copy_repository(&signed, "staging/forged");
    let error = run("forged", &promote(&forged.reference, "prod/forged:1").ok()).failure();
    assert!(error.contains("localhost:5100/prod"), "{error}");

    let modified = images.with_modified_layer("staging/modified");
    promote(&modified.reference, "prod/web:1").failure();
    let error = promote("staging/missing:1", "prod/web:1").failure();
    assert!(error.contains("localhost:5100/staging/missing:1"), "{error}");
    assert_eq!(
        cluster.ctl("m1", &["image", "verify", "-q", "localhost:5100/prod/web:1"]).ok(),
        copy
    );
}

fn promotes_all_platforms(cluster: &Cluster) {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("Dockerfile"), "FROM scratch\nCOPY Dockerfile /\n").unwrap();
    let build = ["build", "--push", "--platform", "linux/amd64,linux/arm64", "-t", "dev/files:1"];
    cluster.ctl("m1", &[&build[..], &[dir.path().to_str().unwrap()]].concat()).ok();
    let copy = cluster.ctl("m1", &["registry", "promote", "dev/files:1", "prod/files:2"]).ok();
    assert_eq!(signers(cluster, &copy), TRUSTED_KEY);
    for platform in ["linux/amd64", "linux/arm64"] {
        cluster.ctl("m1", &["pull", "--platform", platform, "localhost:5100/prod/files:2"]).ok();
    }
}

fn caches_upstream_registry(cluster: &Cluster, images: &SignedImages<'_>) {
    images.unsigned("public/app");
    let (dir, address) = (TempDir::new().unwrap(), format!("{}:5600", cluster.address("m1")));
    let root = images.registry.data_dir().ancestors().nth(3).unwrap().display().to_string();
    let config = dir.path().join("config.yml");
    let storage = format!("storage: {{filesystem: {{rootdirectory: {root}}}}}");
    fs::write(&config, format!("version: 0.1\nhttp: {{addr: \"{address}\"}}\n{storage}\n"))
        .unwrap();
    let mut command = cluster.lab().command("m1", "docker-registry").unwrap();
    let upstream = BackgroundProcess::start(command.arg("serve").arg(&config));

    let url = format!("http://{address}");
    cluster.ctl("m1", &["registry", "cache", "create", "--url", &url, UPSTREAM]).ok();
    assert_eq!(cluster.ctl("m1", &["registry", "cache", "ls", "-q"]).ok(), UPSTREAM);
    let image = format!("{UPSTREAM}/public/app:1");
    let pull = |node: &str| {
        let pulled = cluster.ctl(node, &["pull", &image]);
        if pulled.code == Some(0) { Ok(()) } else { Err(pulled.stderr) }
    };
    eventually("the worker pulls through the cache", || pull("w1"));
    eventually("the manager pulls through the cache", || pull("m1"));
    // The cache stores layers in the background, so only a node that has them can rely on it now.
    drop(upstream);
    pull("w1").expect("the cache should resolve the tag without its upstream registry");

    cluster.ctl("m1", &["registry", "cache", "rm", UPSTREAM]).ok();
    assert!(!cluster.ctl("m1", &["secret", "ls"]).ok().contains("cache"));
    eventually("the worker stops using the cache", || pull("w1").err().ok_or("pulled".to_owned()));
}
