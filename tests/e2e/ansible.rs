//! Compatibility with Ansible's `community.docker` collection, whose modules compare `inspect`
//! output with the wanted state.

use std::process::Command;

use support::{Cluster, Outcome, find_tool, isolate_network, workspace};

/// Returns the number of changed tasks in the recap of a playbook run.
fn changed_tasks(output: &str) -> usize {
    let mut words = output.split_whitespace().rev();
    words.find_map(|word| word.strip_prefix("changed=")?.parse().ok()).expect(output)
}

#[test]
#[ignore = "needs root, ansible"]
fn second_playbook_run_changes_nothing() {
    isolate_network();
    let python = find_tool("ansible/bin/python");
    let cluster = Cluster::with_busybox(1, 0);
    let home = tempfile::tempdir().unwrap();
    let run = || {
        let mut playbook = Command::new(&python);
        playbook.args(["-m", "ansible", "playbook", "--diff", "--inventory", "localhost,"]);
        playbook.arg(workspace().join("tests/e2e/ansible/playbook.yaml"));
        playbook.env("DOCKER_HOST", format!("unix://{}", cluster.docker_socket("m1").display()));
        playbook.env("HOME", home.path()).env("LC_ALL", "C.UTF-8");
        Outcome::run(playbook.env("ANSIBLE_PIPELINING", "true")).ok()
    };
    let first = run();
    assert_eq!(changed_tasks(&first), 6, "{first}");
    let second = run();
    assert_eq!(changed_tasks(&second), 0, "{second}");
}
