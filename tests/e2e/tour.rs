//! The commands in the README and in the guide work: every line that begins with `$ ` is run.
//!
//! Each page has a cluster of its own. The commands of the first page make it.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, binary, workspace};
use swarm_lab::Labs;
use tempfile::TempDir;

use crate::demo;

const FIRST: &str = "docs/guide/first-cluster.md";
/// Marks a file in the guide: its name is in the first line of a yaml block.
const FILE_NAME: &str = "# ";

fn read(page: &str) -> String {
    std::fs::read_to_string(workspace().join(page)).expect("the page")
}

/// The code blocks in a language, such as `console`.
fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    let rests = text.split(&begin).skip(1);
    rests.map(|rest| rest.split("\n```").next().expect("the block's text")).collect()
}

/// The commands in `console` blocks, which begin with `$ `.
fn commands(text: &str) -> Vec<&str> {
    let lines = blocks(text, "console").into_iter().flat_map(str::lines);
    lines.filter_map(|line| line.strip_prefix("$ ")).collect()
}

/// Joins commands to one script, as they may depend on each other. It prints each command, and ends when one fails.
fn script(folder: &Path, commands: &[&str]) -> PathBuf {
    let mut text = "set -o pipefail\nexec 2>&1\n".to_owned();
    for command in commands {
        text += &format!("echo; cat <<'EOF'\n$ {command}\nEOF\n{command} || exit\n");
    }
    let path = folder.join("page.sh");
    std::fs::write(&path, text).expect("a script");
    path
}

/// Runs the commands of a page in a cluster, in a folder with only the files of the page. Returns their output.
fn run(page: &str, cluster: &Cluster) -> String {
    let text = read(page);
    let commands = commands(&text);
    assert!(!commands.is_empty(), "{page}");
    let folder = TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("a folder");
    for file in blocks(&text, "yaml") {
        let first = file.lines().next().and_then(|line| line.strip_prefix(FILE_NAME));
        let name = first.unwrap_or_else(|| panic!("{page}: the file has no name: {file}"));
        std::fs::write(folder.path().join(name), file).expect("a file");
    }
    let line = format!("exec bash {}", script(folder.path(), &commands).display());
    let mut shell = cluster.shell_command("m1", &line);
    // The user's own contexts stay as they are.
    shell.current_dir(folder.path()).env("SWARM_CONFIG", folder.path().join("config"));
    Outcome::of(&mut shell).ok()
}

/// Removes the lab of the first page if that has failed.
struct Tour {
    root: TempDir,
}

const NAME: &str = "tour";

impl Drop for Tour {
    fn drop(&mut self) {
        let labs = Labs::at(self.root.path());
        if labs.open(NAME).is_ok()
            && let Err(error) = labs.remove(NAME, &|_| {})
        {
            eprintln!("lab {NAME}: {error}");
        }
    }
}

#[test]
fn every_command_of_the_first_page_makes_a_cluster_and_takes_it_down() {
    let text = read(FIRST);
    let commands = commands(&text);
    assert_eq!(commands.last(), Some(&"swarmctl lab down"), "it takes down what it made");
    let tour = Tour { root: TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("a folder") };
    let scripts = TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("a folder");
    let swarmctl = binary("swarmctl");
    let programs = swarmctl.parent().expect("binaries are in a folder").display();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("bash");
    shell
        .arg(script(scripts.path(), &commands))
        .current_dir(workspace())
        .env("PATH", format!("{programs}:{path}"))
        .env("SWARM_LAB_ROOT", tour.root.path())
        .env("SWARM_LAB", NAME);
    let shown = Outcome::of(&mut shell).ok();
    for wanted in ["m3         Ready", "picky.1", "hello scaled to 5", "verify: Service"] {
        assert!(shown.contains(wanted), "{wanted}: {shown}");
    }
    assert!(Labs::at(tour.root.path()).open(NAME).is_err(), "nothing is left");
}

#[test]
fn every_command_of_the_readme_works_on_the_stack_of_the_quickstart() {
    run("README.md", &demo::deployed());
}

#[test]
fn every_command_about_services_works() {
    run("docs/guide/services.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_placement_works() {
    run("docs/guide/placement.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_networks_works() {
    run("docs/guide/networks.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_stacks_works() {
    run("docs/guide/stacks.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_images_works() {
    run("docs/guide/images.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_docker_s_api_works() {
    run("docs/guide/docker-api.md", &Cluster::with_busybox(1, 0));
}

#[test]
fn every_command_about_remote_use_works() {
    let cluster = Cluster::with_busybox(1, 0);
    run("docs/guide/remote.md", &cluster);
    // Audit events are committed in batches, at most once per second.
    support::eventually("the new client is in the audit log", || {
        let events = cluster.ctl("m1", &["audit"]).ok();
        if events.contains("create_api_client") { Ok(()) } else { Err(events) }
    });
}

#[test]
fn every_command_about_monitoring_works() {
    run("docs/guide/monitoring.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_about_security_works() {
    run("docs/guide/security.md", &Cluster::with_busybox(1, 1));
}

#[test]
fn every_command_for_when_things_break_works() {
    let shown = run("docs/guide/when-things-break.md", &Cluster::with_busybox(3, 1));
    assert!(shown.contains("Recover cluster"), "{shown}");
}

#[test]
fn every_page_with_commands_is_run() {
    let own = include_str!("tour.rs");
    for entry in std::fs::read_dir(workspace().join("docs/guide")).expect("the guide").flatten() {
        let page = format!("docs/guide/{}", entry.file_name().display());
        let silent = commands(&read(&page)).is_empty();
        assert!(silent || own.contains(&format!("\"{page}\"")), "no test runs {page}");
    }
}

#[test]
fn every_command_about_the_command_line_works() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.sleepers("web", "-p 8080:80");
    cluster.sleepers("shop_web", "--label com.docker.stack.namespace=shop");
    run("docs/guide/command-line.md", &cluster);
}

#[test]
fn every_command_about_containers_works() {
    run("docs/guide/containers.md", &Cluster::with_busybox(1, 1));
}
