//! `swarmctl support-bundle`: collects diagnostic data from the nodes into one archive.

mod archive;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use futures::{StreamExt, stream};
use swarm_api::text::sanitize::{error_message, escape_single_line};
use swarm_client::engine::Engine;
use swarm_docker_types::support::{Member, Report, Section};
use tokio::time::timeout;

use self::archive::{Archive, node_directory};
use super::doctor;
use crate::client::Client;
use crate::output;
use crate::output::partial_file::PartialFile;

/// Timeout for the response of one node. Longer than the node's own timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for `doctor`, which waits twice for up to 45 s for a node that does not respond.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum wait for a leader, without which `doctor` skips some checks.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of nodes queried concurrently. Each response is held in memory.
const MAX_CONCURRENCY: usize = 8;

#[derive(Args, Debug)]
pub struct SupportBundleFlags {
    /// Output file, or "-" for standard output (default: swarm-support-TIME.tar.gz)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Overwrite the file if it exists
    #[arg(short, long)]
    force: bool,
    /// Nodes to collect from (default: all nodes, or only this node if it is not a manager)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl SupportBundleFlags {
    /// Writes the archive. Nodes that do not respond are listed in it and do not fail the command.
    pub async fn run(self, client: &Client) -> Result<()> {
        let name = format!("swarm-support-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
        let path = self.output.unwrap_or_else(|| format!("{name}.tar.gz").into());

        if path == Path::new("-") {
            ensure!(!output::stdout_is_terminal(), "cannot write an archive to a terminal");
            let archive = Archive::new(std::io::stdout(), name);
            return collect(client, &self.nodes, archive).await.map(drop);
        }

        let file = path.display();
        if path.exists() && !self.force {
            bail!("{file} already exists: choose another name or use --force to overwrite it");
        }

        let partial = PartialFile::create(&path)?;
        let counts = collect(client, &self.nodes, Archive::new(partial.file(), name)).await?;
        partial.finish(self.force).with_context(|| format!("failed to write {file}"))?;
        Ok(output::line(format_args!("Saved the support bundle ({counts}) to {file}."))?)
    }
}

/// Fills the archive and returns a summary such as `2 of 3 nodes`.
async fn collect(
    client: &Client,
    references: &[String],
    mut archive: Archive<impl Write>,
) -> Result<String> {
    let info = client.info().await?;
    let local = Member { id: info.node_id, hostname: info.hostname };
    let mut cluster = fetch(client, None, Section::Cluster).await?;
    let members = select(std::mem::take(&mut cluster.nodes), &local, references)?;

    let version = swarm_api::cluster::version::binary();
    let hostname = &local.hostname;
    let mut summary = vec![format!("Collected by swarmctl {version} through {hostname}.")];
    if cluster.files.is_empty() {
        summary.push(warn("the cluster state and other nodes", &"this node is not a manager"));
    }

    archive.add_report("cluster", &cluster)?;

    // The diagnosis runs while the nodes are collected, because both wait for slow nodes.
    let nodes = collect_nodes(client, &members, &local, &mut archive, &mut summary);

    let doctor_client = client.with_leader_wait(Some(LEADER_TIMEOUT));
    let diagnosis = timeout(DOCTOR_TIMEOUT, doctor::report_for_bundle(&doctor_client));
    let (collected, diagnosis) = tokio::join!(nodes, diagnosis);

    match diagnosis.unwrap_or_else(|_| Err(anyhow!("timed out"))) {
        Ok(report) => archive.add("doctor.txt", &report)?,
        Err(error) => summary.push(warn("doctor.txt", &format!("{error:#}"))),
    }

    let counts = format!("{} of {} nodes", collected?, members.len());
    archive.add("summary.txt", &(summary.join("\n") + "\n"))?;
    archive.finish()?;
    Ok(counts)
}

/// Adds the reports of `members` to the archive, and a line for each to the summary. Returns the
/// number of nodes that responded.
async fn collect_nodes(
    client: &Client,
    members: &[Member],
    local: &Member,
    archive: &mut Archive<impl Write>,
    summary: &mut Vec<String>,
) -> Result<usize> {
    let requests = members.iter().map(|member| {
        let node = (member.id != local.id).then_some(member.id.as_str());
        async move { (member, fetch(client, node, Section::Node).await) }
    });
    let mut reports = stream::iter(requests).buffer_unordered(MAX_CONCURRENCY);

    let mut collected = 0;
    while let Some((member, report)) = reports.next().await {
        let directory = node_directory(member);
        match report {
            Ok(report) => {
                archive.add_report(&directory, &report)?;
                summary.push(format!("{directory}: collected"));
                collected += 1;
            }
            Err(error) => summary.push(warn(&directory, &format!("{error:#}"))),
        }
    }
    Ok(collected)
}

/// Requests a report from `node`, or from the connected node.
async fn fetch(client: &Client, node: Option<&str>, section: Section) -> Result<Report> {
    let engine = Engine::new(client, node);
    let Ok(response) = timeout(NODE_TIMEOUT, engine.support_report(section)).await else {
        bail!("no response within {} s", NODE_TIMEOUT.as_secs());
    };

    let report = response?;
    archive::validate(&report)?;
    Ok(report)
}

/// Prints a warning about a missing part and returns it as one line. The reason may come from a
/// worker.
fn warn(subject: &str, reason: &impl std::fmt::Display) -> String {
    let line = format!("{subject}: not collected: {}", escape_single_line(&error_message(reason)));
    output::warning(&line);
    line
}

/// Returns the nodes that `references` name by hostname, ID or ID prefix, or all nodes. `members`
/// is empty unless `local` is a manager.
fn select(members: Vec<Member>, local: &Member, references: &[String]) -> Result<Vec<Member>> {
    let is_manager = !members.is_empty();
    let members = if is_manager { members } else { vec![local.clone()] };
    if references.is_empty() {
        return Ok(members);
    }

    let mut selected: Vec<Member> = Vec::new();
    for reference in references {
        let found = find_members(&members, reference)?;
        if found.is_empty() {
            ensure!(is_manager, "cannot collect from {reference}: this node is not a manager");
            bail!("node {reference} not found");
        }

        for member in found {
            if !selected.contains(member) {
                selected.push(member.clone());
            }
        }
    }
    Ok(selected)
}

/// Returns the nodes that one reference names. Nodes that share a hostname are all returned.
fn find_members<'a>(members: &'a [Member], reference: &str) -> Result<Vec<&'a Member>> {
    ensure!(!reference.is_empty(), "invalid node: expected a hostname or an ID");

    // A worker chooses its hostname and could take another node's ID, so IDs take precedence.
    let mut found: Vec<_> = members.iter().filter(|member| member.id == reference).collect();
    if found.is_empty() {
        found = members.iter().filter(|member| member.hostname == reference).collect();
    }
    if found.is_empty() {
        found = members.iter().filter(|member| member.id.starts_with(reference)).collect();
        ensure!(found.len() <= 1, "node {reference:?} is ambiguous: use a longer ID");
    }
    Ok(found)
}
