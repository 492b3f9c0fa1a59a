//! Runs every line that starts with `$ ` in the README and the guide.
//!
//! Each page runs against a separate cluster. The first page is an exception, because its commands create the cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, binary, workspace};
use swarm_lab::Labs;
use tempfile::TempDir;

use crate::demo;

const FIRST_PAGE: &str = "docs/tutorials/first-cluster.md";
/// Prefix of the first line of a YAML block in the guide. The rest of the line is the file name.
const FILE_NAME_PREFIX: &str = "# ";

fn read_page(page: &str) -> String {
    std::fs::read_to_string(workspace().join(page)).expect("failed to read page")
}

/// Returns the code blocks with the given language, such as `console`.
fn code_blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let sections = text.split(&fence).skip(1);
    sections
        .map(|rest| rest.split("\n```").next().expect("code block should have content"))
        .collect()
}

/// Returns the commands in `console` blocks: the lines that start with `$ `.
fn commands(text: &str) -> Vec<&str> {
    let lines = code_blocks(text, "console").into_iter().flat_map(str::lines);
    lines.filter_map(|line| line.strip_prefix("$ ")).collect()
}

/// Writes the commands to a single script, because they may depend on each other. The script prints each command and
/// exits on the first failure.
fn write_script(dir: &Path, commands: &[&str]) -> PathBuf {
    let mut text = "set -o pipefail\nexec 2>&1\n".to_owned();
    for command in commands {
        text += &format!("echo; cat <<'EOF'\n$ {command}\nEOF\n{command} || exit\n");
    }
    let path = dir.join("page.sh");
    std::fs::write(&path, text).expect("failed to write script");
    path
}

/// Runs a page's commands against a cluster, in a directory that contains only the page's files. Returns the output.
fn run_page(page: &str, cluster: &Cluster) -> String {
    let text = read_page(page);
    let commands = commands(&text);
    assert!(!commands.is_empty(), "{page}");
    let dir =
        TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("failed to create temp directory");
    for file in code_blocks(&text, "yaml") {
        let first = file.lines().next().and_then(|line| line.strip_prefix(FILE_NAME_PREFIX));
        let name = first.unwrap_or_else(|| panic!("{page}: YAML block has no file name: {file}"));
        std::fs::write(dir.path().join(name), file).expect("failed to write file");
    }
    let line = format!("exec bash {}", write_script(dir.path(), &commands).display());
    let mut shell = cluster.shell_command("m1", &line);
    // Use a temporary configuration directory, so that the user's CLI contexts are not modified.
    shell.current_dir(dir.path()).env("SWARM_CONFIG", dir.path().join("config"));
    Outcome::run(&mut shell).ok()
}

/// Removes the first page's lab on drop, in case the test failed.
struct LabGuard {
    root: TempDir,
}

const LAB_NAME: &str = "tour";

impl Drop for LabGuard {
    fn drop(&mut self) {
        let labs = Labs::with_root(self.root.path());
        if labs.open(LAB_NAME).is_ok()
            && let Err(error) = labs.remove(LAB_NAME, &|_| {})
        {
            eprintln!("lab {LAB_NAME}: {error}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn first_cluster_guide_creates_and_removes_lab() {
    let text = read_page(FIRST_PAGE);
    let commands = commands(&text);
    assert_eq!(commands.last(), Some(&"swarmctl lab down"), "the page should remove its lab");
    let guard = LabGuard {
        root: TempDir::with_prefix_in("swarm-e2e-", "/var/tmp")
            .expect("failed to create temp directory"),
    };
    let scripts =
        TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("failed to create temp directory");
    let swarmctl = binary("swarmctl");
    let bin_dir = swarmctl.parent().expect("binary should have a parent directory").display();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("bash");
    shell
        .arg(write_script(scripts.path(), &commands))
        .current_dir(workspace())
        .env("PATH", format!("{bin_dir}:{path}"))
        .env("SWARM_LAB_ROOT", guard.root.path())
        .env("SWARM_LAB", LAB_NAME);
    let output = Outcome::run(&mut shell).ok();
    for expected in ["m3         Ready", "picky.1", "hello scaled to 5", "verify: Service"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(Labs::with_root(guard.root.path()).open(LAB_NAME).is_err(), "lab should be removed");
}

#[test]
#[ignore = "needs root"]
fn readme_commands_succeed() {
    run_page("README.md", &demo::deploy_demo());
}

#[test]
#[ignore = "needs root, curl"]
fn services_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    run_page("docs/how-to/services.md", &cluster);
    run_page("docs/how-to/http-routes.md", &cluster);
    run_page("docs/how-to/scale-to-zero.md", &cluster);
    run_page("docs/how-to/certificates.md", &cluster);
}

#[test]
#[ignore = "needs root"]
fn placement_guide_commands_succeed() {
    run_page("docs/how-to/placement.md", &Cluster::with_busybox(1, 1));
}

#[test]
#[ignore = "needs root"]
fn networks_guide_commands_succeed() {
    run_page("docs/how-to/networks.md", &Cluster::with_busybox(1, 1));
}

#[test]
#[ignore = "needs root"]
fn stacks_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    run_page("docs/how-to/stacks.md", &cluster);
    run_page("docs/how-to/single-host-files.md", &cluster);
    let output = run_page("docs/how-to/compose-projects.md", &cluster);
    let (_, pruned) = output.split_once("--prune").unwrap();
    let (pruned, removed) = pruned.split_once("stack rm").unwrap();
    assert!(pruned.contains("blog_shell") && !removed.contains("blog_shell"), "{output}");
}

#[test]
#[ignore = "needs root"]
fn volumes_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.load_busybox("w1");
    let output = run_page("docs/how-to/volumes.md", &cluster);
    assert!(output.contains("restored backup"), "{output}");
}

#[test]
#[ignore = "needs root, docker-registry"]
fn images_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    run_page("docs/how-to/images.md", &cluster);
    run_page("docs/how-to/registry.md", &cluster);
}

#[test]
#[ignore = "needs root"]
fn docker_api_guide_commands_succeed() {
    run_page("docs/how-to/docker-api.md", &Cluster::with_busybox(1, 0));
}

#[test]
#[ignore = "needs root"]
fn remote_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 0);
    run_page("docs/how-to/remote.md", &cluster);
    // Audit events are committed in batches, at most once per second.
    support::eventually("the new client is in the audit log", || {
        let events = cluster.ctl("m1", &["audit"]).ok();
        if events.contains("create_api_client") { Ok(()) } else { Err(events) }
    });
}

#[test]
#[ignore = "needs root"]
fn monitoring_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    run_page("docs/how-to/monitoring.md", &cluster);
    run_page("docs/how-to/notifications.md", &cluster);
}

#[test]
#[ignore = "needs root"]
fn security_guide_commands_succeed() {
    run_page("docs/how-to/security.md", &Cluster::with_busybox(1, 1));
}

#[test]
#[ignore = "needs root"]
fn troubleshooting_guide_commands_succeed() {
    let output = run_page("docs/how-to/troubleshooting.md", &Cluster::with_busybox(3, 1));
    assert!(output.contains("Recover cluster"), "{output}");
}

#[test]
fn every_page_with_commands_has_test() {
    let source = include_str!("docs.rs");
    for entry in std::fs::read_dir(workspace().join("docs/how-to"))
        .expect("failed to list guide directory")
        .flatten()
    {
        let page = format!("docs/how-to/{}", entry.file_name().display());
        let has_no_commands = commands(&read_page(&page)).is_empty();
        assert!(has_no_commands || source.contains(&format!("\"{page}\"")), "no test runs {page}");
    }
}

#[test]
#[ignore = "needs root"]
fn command_line_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_idle("web", "-p 8080:80");
    cluster.create_idle("shop_web", "--label com.docker.stack.namespace=shop");
    run_page("docs/how-to/command-line.md", &cluster);
}

#[test]
#[ignore = "needs root"]
fn containers_guide_commands_succeed() {
    let cluster = Cluster::with_busybox(1, 1);
    run_page("docs/how-to/containers.md", &cluster);
    run_page("docs/how-to/logs.md", &cluster);
}
