//! A Dockerfile can use the host network only if the client grants the entitlement.

use super::{Docker, buildkit};

/// Returns a Dockerfile that builds only in the node's network namespace, because it checks for the
/// node's address.
fn dockerfile(docker: &Docker, prefix: &str) -> String {
    let address = docker.cluster.address("m1");
    format!(
        "FROM busybox AS base\n{prefix}RUN --network=host ip address | grep {address}/\nFROM base\n"
    )
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn host_network_requires_entitlement_in_classic_builds() {
    let docker = Docker::start();
    let stack = "services: {web: {image: web, build: {context: app, no_cache: true, KEY}}}";
    docker.write_files(&[
        ("app/Dockerfile", &dockerfile(&docker, "")),
        ("trigger/Dockerfile", &dockerfile(&docker, "ONBUILD ")),
        ("denied.yaml", &stack.replace("KEY", "privileged: false")),
        ("granted.yaml", &stack.replace("KEY", "entitlements: [network.host]")),
    ]);
    let ctl = |line: &str| {
        let line = format!("cd {} && swarmctl {line}", docker.dir.path().display());
        docker.cluster.shell("m1", &line)
    };
    let assert_denied = |outcome: support::Outcome| {
        let is_denied = outcome.code != Some(0) && outcome.stderr.contains("--allow network.host");
        assert!(is_denied, "{outcome:?}");
    };
    assert_denied(docker.run("docker build app"));
    assert_denied(docker.run("docker build trigger"));
    docker.run("docker build --network host app").ok();
    // The step is now cached.
    assert_denied(ctl("build app"));
    assert_denied(ctl("build --network none app"));
    ctl("build --no-cache --allow network.host app").ok();
    assert!(ctl("build --allow security.insecure app").failure().contains("not supported"));
    ctl(&format!("init --advertise-addr {}", docker.cluster.address("m1"))).ok();
    assert_denied(ctl("stack deploy -d -c denied.yaml shop"));
    ctl("stack deploy -d -c granted.yaml shop").ok();
}

#[test]
#[ignore = "needs root, cli-plugins, docker"]
fn host_network_requires_entitlement_in_buildkit() {
    let docker = buildkit::start();
    docker.write_files(&[("app/Dockerfile", &dockerfile(&docker, ""))]);
    let denied = docker.run("docker build app");
    assert!(denied.stderr.contains("network.host is not allowed"), "{denied:?}");
    docker.build("--allow network.host");
    docker.build("--no-cache --network host");
}
