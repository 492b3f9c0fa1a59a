//! Compatibility with the Testcontainers library.

use std::process::Command;

use support::{Cluster, Outcome, eventually, find_tool, postgres, workspace};

#[test]
fn starts_database_container_and_cleans_up() {
    let python = find_tool("testcontainers/bin/python");
    let image = postgres();
    let cluster = Cluster::unjoined(1);
    cluster.ctl("m1", &["image", "load", "-q", "-i", &image.display().to_string()]).ok();
    let mut test = Command::new(python);
    test.arg(workspace().join("tests/e2e/testcontainers/database.py"));
    test.env("DOCKER_HOST", format!("unix://{}", cluster.docker_socket("m1").display()));
    // Ports are published on the lab host. Ryuk, the container reaper, is disabled because its image requires internet access.
    test.env("TESTCONTAINERS_HOST_OVERRIDE", cluster.address("m1"));
    test.env("TESTCONTAINERS_RYUK_DISABLED", "true");
    assert_eq!(Outcome::run(&mut test).ok(), "500500");
    eventually("the container is removed", || match cluster.shim_pids() {
        shims if shims.is_empty() => Ok(()),
        shims => Err(format!("{shims:?}")),
    });
}
