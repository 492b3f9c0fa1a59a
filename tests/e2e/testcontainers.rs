//! Compatibility with the Testcontainers libraries for Python and Node.js.

use std::process::Command;

use support::{Cluster, Outcome, eventually, find_tool, isolate_network, postgres, workspace};

/// Runs a Testcontainers program against the host, checks that it removed its containers, and
/// returns its output.
fn run(cluster: &Cluster, test: &mut Command) -> String {
    test.env("DOCKER_HOST", format!("unix://{}", cluster.docker_socket("m1").display()));
    // Ports are published on the lab host. Ryuk, the container reaper, is disabled because its
    // image requires internet access.
    test.env("TESTCONTAINERS_HOST_OVERRIDE", cluster.address("m1"));
    test.env("TESTCONTAINERS_RYUK_DISABLED", "true");
    let output = Outcome::run(test).ok();
    eventually("the containers are removed", || match cluster.shim_pids() {
        shims if shims.is_empty() => Ok(()),
        shims => Err(format!("{shims:?}")),
    });
    output
}

#[test]
#[ignore = "needs root, postgresql, testcontainers"]
fn starts_database_container_and_cleans_up() {
    let python = find_tool("testcontainers/bin/python");
    let image = postgres();
    let cluster = Cluster::unjoined(1);
    cluster.ctl("m1", &["image", "load", "-q", "-i", &image.display().to_string()]).ok();
    let mut test = Command::new(python);
    test.arg(workspace().join("tests/e2e/testcontainers/database.py"));
    assert_eq!(run(&cluster, &mut test), "500500");
}

#[test]
#[ignore = "needs root, testcontainers-node"]
fn node_library_builds_an_image_and_waits_for_ports_and_logs() {
    isolate_network();
    let node = find_tool("testcontainers-node/bin/node");
    let cluster = Cluster::unjoined(1);
    cluster.load_busybox("m1");
    let dir = tempfile::tempdir().unwrap();
    let mut test = Command::new(&node);
    test.arg(workspace().join("tests/e2e/testcontainers/server.js")).current_dir(dir.path());
    test.env("NODE_PATH", node.ancestors().nth(2).unwrap().join("node_modules"));
    assert_eq!(run(&cluster, &mut test), "built\ncopied");
}
