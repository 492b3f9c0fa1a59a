//! `cargo xtask quickstart`: deploys an example stack to a local three-node cluster, starting from a clean clone.
//! Idempotent: existing resources are reused.

mod http;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::lab::{Host, Lab};
use crate::process;
use crate::{setup, workspace};

const MANAGER_COUNT: &str = "3";
const STACK: &str = "demo";
const COMPOSE_FILE: &str = "deploy/demo/compose.yaml";
/// Name and published port of the frontend service.
const FRONTEND: (&str, u16) = ("demo_nginx", 8080);
const IMAGES: [&str; 3] = ["nginx", "redis", "web"];
/// Default lab name of `swarmctl`.
const DEFAULT_LAB: &str = "lab";

/// Runs all steps and prints each command.
pub fn run() -> Result<()> {
    if !setup::is_root()? {
        bail!("quickstart must be run as root to create network namespaces and mounts");
    }
    setup::run(setup::Purpose::Lab)?;
    let target = workspace::metadata()?.target_dir;
    let bin_dir = workspace::build_debug()?;
    let name = std::env::var("SWARM_LAB").unwrap_or_else(|_| DEFAULT_LAB.into());
    let lab = Lab::new(&bin_dir, &name);
    process::run(&mut lab.command(&["up", "--managers", MANAGER_COUNT]))?;
    load_images(&lab, &target.join("demo"), &bin_dir)?;
    process::run(&mut lab.node_command("m1", &["stack", "deploy", "-c", COMPOSE_FILE, STACK])?)?;
    let (host, url, page) = fetch_demo_page(&lab)?;
    println!();
    process::run(
        &mut lab.node_command("m1", &["stack", "ps", "--filter", RUNNING_FILTER, STACK])?,
    )?;
    println!("\nResponse from {url} on {}, which runs no task of {}:\n", host.name, FRONTEND.0);
    for line in page.lines() {
        println!("    {line}");
    }
    print_next_steps(&bin_dir, &name, &url);
    Ok(())
}

const RUNNING_FILTER: &str = "desired-state=running";

/// Loads the images on the first node. The other nodes fetch them from that node.
fn load_images(lab: &Lab, dir: &Path, bin_dir: &Path) -> Result<()> {
    let mut script = Command::new("deploy/demo/images.sh");
    script.current_dir(workspace::root()).arg(dir).arg(bin_dir.join("demo-web"));
    process::run(&mut script)?;
    for image in IMAGES {
        let archive = dir.join(format!("{image}.tar"));
        let archive = archive.to_str().context("target directory path is not valid UTF-8")?;
        process::run(&mut lab.node_command("m1", &["image", "load", "-i", archive])?)?;
    }
    Ok(())
}

/// Fetches the demo page through a node that runs no frontend task.
fn fetch_demo_page(lab: &Lab) -> Result<(Host, String, String)> {
    let (service, port) = FRONTEND;
    let args = ["service", "ps", "--filter", RUNNING_FILTER, "--format", "{{.Node}}", service];
    let text = process::capture(&mut lab.node_command("m1", &args)?)?;
    let task_nodes: Vec<&str> = text.lines().map(str::trim).collect();
    let mut hosts = lab.hosts()?.into_iter();
    let host = hosts.find(|host| !task_nodes.contains(&host.name.as_str()));
    let host = host.with_context(|| format!("every node runs a task of {service}"))?;
    let url = format!("http://{}:{port}/", host.address);
    let page =
        http::fetch(&host.address, port).with_context(|| format!("failed to fetch {url}"))?;
    Ok((host, url, page))
}

fn print_next_steps(bin_dir: &Path, lab: &str, url: &str) {
    let export =
        if lab == DEFAULT_LAB { String::new() } else { format!("\n  export SWARM_LAB={lab}") };
    println!(
        "
Next steps:
  export PATH=\"{}:$PATH\"{export}
  eval \"$(swarmctl lab env m1)\"         # connect swarmctl and docker to m1
  curl {url}       # repeat to reach another task
  swarmctl service scale demo_web=5
  swarmctl service logs demo_web
  swarmctl lab kill m3                  # containers keep running; restart: lab start m3

Remove the cluster and all of its data:
  swarmctl lab down

These binaries are debug builds for evaluation.
To build release packages: cargo xtask package",
        bin_dir.display()
    );
}
