//! `cargo xtask quickstart`: from a clean clone to a real stack on three nodes of this machine. Safe to
//! run again: what is there already is left as it is.

mod http;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::lab::{Host, Lab};
use crate::process;
use crate::{setup, workspace};

const MANAGERS: &str = "3";
const STACK: &str = "demo";
const COMPOSE: &str = "deploy/demo/compose.yaml";
/// The service with the published port, and the port.
const FRONT: (&str, u16) = ("demo_nginx", 8080);
const IMAGES: [&str; 3] = ["nginx", "redis", "web"];
/// The default name of a lab in `swarmctl`.
const LAB: &str = "lab";

/// Runs all steps. Each one prints its commands.
pub fn run() -> Result<()> {
    if !setup::is_root()? {
        bail!("quickstart makes network namespaces and mounts: run it as root");
    }
    setup::run()?;
    let target = workspace::metadata()?.target;
    let bin_dir = workspace::build_debug()?;
    let name = std::env::var("SWARM_LAB").unwrap_or_else(|_| LAB.into());
    let lab = Lab::new(&bin_dir, &name);
    process::run(&mut lab.lab(&["up", "--managers", MANAGERS]))?;
    load_images(&lab, &target.join("demo"), &bin_dir)?;
    process::run(&mut lab.on("m1", &["stack", "deploy", "-c", COMPOSE, STACK])?)?;
    let (host, url, page) = fetch_demo_page(&lab)?;
    println!();
    process::run(&mut lab.on("m1", &["stack", "ps", "--filter", RUNNING, STACK])?)?;
    println!("\n{url} on {}, which runs no task of {}, answers:\n", host.name, FRONT.0);
    for line in page.lines() {
        println!("    {line}");
    }
    print_next_steps(&bin_dir, &name, &url);
    Ok(())
}

const RUNNING: &str = "desired-state=running";

/// Loads the images on the first node. The others fetch them from there.
fn load_images(lab: &Lab, dir: &Path, bin_dir: &Path) -> Result<()> {
    let mut script = Command::new("deploy/demo/images.sh");
    script.current_dir(workspace::root()).arg(dir).arg(bin_dir.join("demo-web"));
    process::run(&mut script)?;
    for image in IMAGES {
        let archive = dir.join(format!("{image}.tar"));
        let archive = archive.to_str().context("the target folder's path is not UTF-8")?;
        process::run(&mut lab.on("m1", &["image", "load", "-i", archive])?)?;
    }
    Ok(())
}

/// Fetches the page from a node without tasks of the web service.
fn fetch_demo_page(lab: &Lab) -> Result<(Host, String, String)> {
    let (service, port) = FRONT;
    let args = ["service", "ps", "--filter", RUNNING, "--format", "{{.Node}}", service];
    let text = process::capture(&mut lab.on("m1", &args)?)?;
    let task_nodes: Vec<&str> = text.lines().map(str::trim).collect();
    let mut hosts = lab.hosts()?.into_iter();
    let host = hosts.find(|host| !task_nodes.contains(&host.name.as_str()));
    let host = host.with_context(|| format!("every node runs a task of {service}"))?;
    let url = format!("http://{}:{port}/", host.address);
    let page = http::fetch(&host.address, port).with_context(|| format!("fetch {url}"))?;
    Ok((host, url, page))
}

fn print_next_steps(bin_dir: &Path, lab: &str, url: &str) {
    let export = if lab == LAB { String::new() } else { format!("\n  export SWARM_LAB={lab}") };
    println!(
        "
Go on:
  export PATH=\"{}:$PATH\"{export}
  eval \"$(swarmctl lab env m1)\"         # talk to m1; m2 and m3 do as well
  curl {url}       # again: another task answers
  swarmctl service scale demo_web=5
  swarmctl service logs demo_web
  swarmctl lab kill m3                  # its containers go on; bring it back: lab start m3

Take it down, with all that it made:
  swarmctl lab down

These programs are built for a first look.
Packages for hosts that stay: cargo xtask package",
        bin_dir.display()
    );
}
