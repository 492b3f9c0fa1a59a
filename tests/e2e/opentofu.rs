//! Compatibility with OpenTofu and the Docker provider for Terraform, which compare `inspect` output
//! with the configuration.

use std::process::Command;

use support::{Cluster, Outcome, find_tool, isolate_network, workspace};

#[test]
#[ignore = "needs root, opentofu"]
fn configuration_applies_updates_and_is_destroyed_with_empty_plans() {
    isolate_network();
    let program = find_tool("opentofu/bin/tofu");
    let plugins = workspace().join("target/clients/opentofu/plugins");
    let cluster = Cluster::with_busybox(1, 0);
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("main.tf"), include_str!("opentofu/main.tf")).unwrap();

    let tofu = |args: &[&str]| {
        let mut command = Command::new(&program);
        command.args(args).arg("-no-color").current_dir(dir.path());
        command.env("DOCKER_HOST", format!("unix://{}", cluster.docker_socket("m1").display()));
        Outcome::run(command.env("HOME", dir.path()).env("TF_INPUT", "0")).ok()
    };
    tofu(&["init", "-plugin-dir", plugins.to_str().unwrap()]);

    // The second release updates the service `web`, and replaces the container.
    for (release, summary) in [
        ("-var=release=1", "8 added, 0 changed, 0 destroyed"),
        ("-var=release=2", "1 added, 1 changed, 1 destroyed"),
    ] {
        let output = tofu(&["apply", "-auto-approve", release]);
        assert!(output.contains(summary), "{output}");

        let plan = tofu(&["plan", release]);
        assert!(plan.contains("No changes."), "{plan}");
    }

    let output = tofu(&["destroy", "-auto-approve", "-var=release=2"]);
    assert!(output.contains("8 destroyed"), "{output}");
}
