//! Visits every page in a browser with each role, and performs the actions of the object pages.

use std::process::Command;

use support::{Cluster, Outcome, binary, eventually, isolate_network};
use tempfile::TempDir;

use super::run_script;

/// Runs a scenario of `pages.py` on a new cluster. Returns the cluster and the directory with the
/// invitation links.
fn run_scenario(scenario: &str) -> (Cluster, TempDir) {
    isolate_network();
    let cluster = Cluster::with_flags(1, 2, "--ui-addr 0.0.0.0:8443 --docker-api-tcp 0.0.0.0:2376");
    let home = TempDir::new().expect("failed to create temp directory");
    let mut setup = cluster.shell_command("m1", include_str!("objects.sh"));
    Outcome::run(setup.current_dir(home.path())).ok();
    cluster.wait_running("m1", "shop_web", 3);
    cluster.wait_running("m1", "shop_db", 1);
    let address = format!("https://{}:8443/", cluster.address("m1"));
    let dir = home.path().display().to_string();
    run_script("pages.py", scenario, &address, &[&dir], |action| {
        assert_eq!(action, "partition-w2");
        cluster.lab().disconnect("w2").expect("failed to partition node");
    });
    (cluster, home)
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn every_page_works_for_viewers_and_operators() {
    run_scenario("restricted-roles");
}

#[test]
#[ignore = "needs root, browser, chromium"]
fn every_page_works_for_admins() {
    let (_cluster, home) = run_scenario("admin");

    // The browser has generated this client's key and context file.
    let ctl = |args: &[&str]| {
        let mut command = Command::new(binary("swarmctl"));
        command.args(args).current_dir(home.path()).env_remove("SWARM_HOST");
        Outcome::run(command.env("SWARM_CONFIG", home.path().join("config")))
    };
    ctl(&["context", "import", "anna", "anna.dockercontext"]).ok();
    eventually("the client is authorized", || {
        let outcome = ctl(&["--context", "anna", "node", "ls"]);
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
}
