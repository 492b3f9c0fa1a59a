//! Managed volumes: placement, moves and backups.

mod backups;
mod clones;
mod database;
mod effects;
mod moves;
mod pgbench;
mod placement;
mod planned;
pub mod recipes;
mod replica_data;
mod snapshots;
mod standby;

use std::path::PathBuf;

use support::{Cluster, eventually};

/// Creates the service `name` with the volume `name` at /data, and waits until it runs on `node`.
/// The constraint that selects the node is removed afterwards.
fn create_stateful(cluster: &Cluster, name: &str, node: &str, mount_options: &str) {
    let constraint = format!("node.hostname=={node}");
    let mount = format!("--mount 'src={name},dst=/data{mount_options}'");
    cluster.create_idle(name, &format!("{mount} --restart-delay 100ms --constraint {constraint}"));
    wait_on(cluster, name, node);
    let update = ["service", "update", "-q", "--update-monitor", "1ms", "--constraint-rm"];
    cluster.ctl("m1", &[&update[..], &[&constraint, name]].concat()).ok();
    wait_on(cluster, name, node);
}

/// Waits until the only running task of a service is on `node`.
fn wait_on(cluster: &Cluster, service: &str, node: &str) {
    eventually(&format!("{service} runs on {node}"), || match cluster.task_hosts("m1", service) {
        hosts if hosts == [node] => Ok(()),
        _ => Err(cluster.ctl("m1", &["service", "ps", "--no-trunc", service]).stdout),
    });
}

/// Runs a shell command in the task of a service and returns its output.
fn exec(cluster: &Cluster, service: &str, line: &str) -> String {
    cluster.ctl("m1", &["exec", service, "sh", "-c", line]).ok()
}

/// Returns the data directory of a volume on a node.
fn data_dir(cluster: &Cluster, node: &str, volume: &str) -> PathBuf {
    let format = ["--format", "{{.Mountpoint}}"];
    cluster.ctl(node, &[&["volume", "inspect", volume], &format[..]].concat()).ok().into()
}

/// Waits until the output of `swarmctl LINE` on m1 contains `text`, and returns the output.
fn wait_output(cluster: &Cluster, line: &str, text: &str) -> String {
    eventually(&format!("{line} prints {text:?}"), || {
        let outcome = cluster.shell("m1", &format!("swarmctl {line}"));
        let output = outcome.stdout + &outcome.stderr;
        if output.contains(text) { Ok(output) } else { Err(output) }
    })
}

/// Runs `swarmctl LINE` on m1, which must fail, and asserts that the error contains `text`.
fn assert_fails(cluster: &Cluster, line: &str, text: &str) {
    let outcome = cluster.shell("m1", &format!("swarmctl {line}"));
    assert!(outcome.code == Some(1) && outcome.stderr.contains(text), "{text}: {outcome:#?}");
}

/// Creates files with all the attributes that a copy must preserve.
const POPULATE: &str = "mkdir -p sub/deep && head -c 3000000 /dev/urandom > sub/random && \
    ln sub/random link && ln -s /etc/shadow escape && mkfifo fifo && truncate -s 200M sparse && \
    echo end >> sparse && echo x > owned && chown 1234:5678 owned && chmod 4751 owned && \
    python3 -c 'import os; os.setxattr(\"owned\", \"user.key\", b\"value\")' && chown 70:71 .";

/// Fills a directory with [`POPULATE`].
fn populate(dir: &std::path::Path) {
    run_in(dir, POPULATE);
}

/// Prints the metadata and contents of a directory that [`populate`] filled.
const DESCRIBE: &str = "find . ! -type d -printf '%p %y %m %U:%G %n %s %T@ %l\n' | sort; \
    find . -type d -printf '%p %m %U:%G\n' | sort; cksum sub/random sparse; \
    test $(stat -c %b sparse) -lt 40000 && echo sparse; \
    python3 -c 'import os; print(os.getxattr(\"owned\", \"user.key\"))'";

/// Returns the output of [`DESCRIBE`] in a directory.
fn describe(dir: &std::path::Path) -> String {
    run_in(dir, DESCRIBE)
}

fn run_in(dir: &std::path::Path, line: &str) -> String {
    support::Outcome::run(std::process::Command::new("sh").args(["-c", line]).current_dir(dir)).ok()
}

/// Mounts `source` on a node's volume directory, with the daemon stopped.
fn mount_volume_dir(cluster: &Cluster, node: &str, source: &str) {
    cluster.lab().stop(node).expect("failed to stop daemon");
    let dir = cluster.state_dir(node).join("volumes");
    cluster.run_on_host(node, &format!("mount {source} {}", dir.display())).ok();
    cluster.lab().start(node).expect("failed to start daemon");
    wait_output(cluster, &format!("volume ls --node {node}"), "NAME");
}
