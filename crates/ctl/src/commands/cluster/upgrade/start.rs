//! The steps before an upgrade runs: the checks, and the upload of the packages.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use futures::{StreamExt, stream};
use swarm_api::ClusterUpgrade;
use swarm_release::{Manifest, SignedManifest};
use swarm_rpc::{
    CheckUpgradeRequest, CheckUpgradeResponse, MissingPackage, PackageChunk, PackageHeader,
    SignedRelease, StartUpgradeRequest,
};
use tokio_util::io::ReaderStream;

use crate::client::{Client, call};
use crate::output;

const CHUNK_SIZE: usize = 256 << 10;

/// A release directory. Its signature is verified by the nodes, which have the keys.
struct Release {
    dir: PathBuf,
    signed: SignedRelease,
    manifest: Manifest,
}

impl Release {
    fn read(dir: PathBuf) -> Result<Self> {
        let signed = SignedManifest::read(&dir)?;
        let manifest = signed.parse_unverified()?;
        let signed = SignedRelease { manifest: signed.json, signature: signed.signature };
        Ok(Self { dir, signed, manifest })
    }

    /// Returns the path of a file, which must be one that the manifest lists.
    fn path(&self, name: &str) -> Result<PathBuf> {
        Ok(self.dir.join(&self.manifest.file(name)?.name))
    }
}

/// An upgrade that has passed all checks.
pub struct UpgradePlan {
    release: Release,
    current: Release,
    checked: CheckUpgradeResponse,
}

impl UpgradePlan {
    /// Has the cluster check the release in `dir`, and verifies the files that it needs.
    pub async fn check(client: &Client, dir: PathBuf, current: Option<PathBuf>) -> Result<Self> {
        let client = &client.with_upgrade_timeout();
        let release = Release::read(dir)?;

        let mut request =
            CheckUpgradeRequest { release: Some(release.signed.clone()), current_release: None };
        let from = call!(client, check_upgrade, request.clone())?.from_version;
        let current = current.unwrap_or_else(|| sibling(&release.dir, &from));
        let current = Release::read(current).with_context(|| {
            format!("a rollback needs release {from}: download it, and specify it with --current")
        })?;

        request.current_release = Some(current.signed.clone());
        let checked = call!(client, check_upgrade, request)?;

        let plan = Self { release, current, checked };
        for package in &plan.checked.missing_packages {
            let release = plan.release_of(package);
            release.manifest.file(&package.name)?.verify_file(&release.path(&package.name)?)?;
        }
        Ok(plan)
    }

    fn release_of(&self, package: &MissingPackage) -> &Release {
        if package.version == self.checked.to_version { &self.release } else { &self.current }
    }

    /// Prints the files to copy and the order of the nodes.
    pub fn print_dry_run(&self) -> Result<()> {
        let CheckUpgradeResponse { from_version, to_version, batches, missing_packages } =
            &self.checked;
        output::line(format_args!(
            "The cluster can be upgraded from {from_version} to {to_version}."
        ))?;

        for package in missing_packages {
            output::line(format_args!("Would copy {}", describe(package)))?;
        }
        for (index, batch) in batches.iter().enumerate() {
            output::line(format_args!("Step {}: {}", index + 1, batch.node_names.join(", ")))?;
        }
        Ok(())
    }

    /// Distributes the packages, and starts the upgrade.
    pub async fn start(self, client: &Client) -> Result<Option<ClusterUpgrade>> {
        for package in &self.checked.missing_packages {
            let description = describe(package);
            output::line(format_args!("Copying {description}"))?;
            upload(client, self.release_of(package), package).await.with_context(|| {
                format!("failed to copy {}; no node was upgraded", package.name)
            })?;
        }

        let releases = CheckUpgradeRequest {
            release: Some(self.release.signed),
            current_release: Some(self.current.signed),
        };
        let request = StartUpgradeRequest { releases: Some(releases) };
        let client = &client.with_upgrade_timeout();
        Ok(call!(client, start_upgrade, request)?.upgrade)
    }
}

/// Returns the directory `name` next to `dir`, which may be a path such as `.`.
fn sibling(dir: &Path, name: &str) -> PathBuf {
    if dir.file_name().is_some() { dir.with_file_name(name) } else { dir.join("..").join(name) }
}

fn describe(package: &MissingPackage) -> String {
    match package.node_ids.len() {
        1 => format!("{} to 1 node", package.name),
        count => format!("{} to {count} nodes", package.name),
    }
}

async fn upload(client: &Client, release: &Release, package: &MissingPackage) -> Result<()> {
    let file = tokio::fs::File::open(release.path(&package.name)?).await?;
    let header = PackageHeader {
        release: Some(release.signed.clone()),
        name: package.name.clone(),
        node_ids: package.node_ids.clone(),
    };

    // A read error ends the stream, and the manager detects that by the size.
    let first = PackageChunk { header: Some(header), content: Vec::new() };
    let rest = ReaderStream::with_capacity(file, CHUNK_SIZE)
        .filter_map(|bytes| std::future::ready(bytes.ok()))
        .map(|bytes| PackageChunk { header: None, content: bytes.to_vec() });

    let response = client.packages().distribute_package(stream::iter([first]).chain(rest)).await;
    match response {
        Ok(_) => Ok(()),
        Err(status) => Err(client.status_to_error(status).await),
    }
}
