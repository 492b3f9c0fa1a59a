//! `swarmctl cluster ca`: displays or rotates the root CA.

mod progress;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::Cluster;
use swarm_rpc::{ListNodesRequest, RotateRootCaRequest};

use super::edit::get_cluster;
use super::update;
use crate::client::{Client, call};
use crate::error::{interrupted, reject_unsupported};
use crate::{input, output};
use progress::{ProgressPrinter, RotationProgress};

/// Interval between progress checks, much shorter than a rotation.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time without progress before unavailable nodes are reported. Long enough to ignore transient
/// outages.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct CaFlags {
    /// Rotate the root CA; nodes renew their certificates without downtime
    #[arg(long)]
    rotate: bool,
    /// PEM file with the new root CA certificate (default: generate a new CA)
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<String>,
    /// PEM file with the new root CA key
    #[arg(long, value_name = "FILE")]
    ca_key: Option<String>,
    /// Lifetime of new node certificates
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    cert_expiry: Option<Duration>,
    #[arg(long, hide = true)]
    external_ca: Vec<String>,
    /// Return without waiting for the rotation to complete
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

/// Omits the paths of the certificate and the key.
impl std::fmt::Debug for CaFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CaFlags").field("rotate", &self.rotate).finish_non_exhaustive()
    }
}

impl CaFlags {
    /// Prints the root CA certificate, or rotates the CA and waits for completion.
    pub async fn run(self, client: &Client) -> Result<()> {
        self.validate()?;

        if !self.rotate {
            return print_root_ca(client).await;
        }

        let request = self.build_request().await?;
        if let Some(expiry) = self.cert_expiry {
            update::SpecFlags::from_cert_expiry(expiry).apply_to_cluster(client).await?;
        }

        let version = get_cluster(client).await?.meta.and_then(|meta| meta.version);
        let request = RotateRootCaRequest { version, ..request };
        call!(client, rotate_root_ca, request)?;

        if self.detach {
            return Ok(());
        }

        tokio::select! {
            result = wait_for_rotation(client, self.quiet) => result?,
            _ = tokio::signal::ctrl_c() => {
                output::diagnostic("Operation continuing in background.");
                return Err(interrupted());
            }
        }

        warn_stale_clients(&get_cluster(client).await?);
        if self.quiet { Ok(()) } else { print_root_ca(client).await }
    }

    fn validate(&self) -> Result<()> {
        let flags = [
            ("ca-cert", self.ca_cert.is_some()),
            ("ca-key", self.ca_key.is_some()),
            ("cert-expiry", self.cert_expiry.is_some()),
            ("external-ca", !self.external_ca.is_empty()),
            ("detach", self.detach),
            ("quiet", self.quiet),
        ];

        if !self.rotate
            && let Some((flag, _)) = flags.iter().find(|(_, is_set)| *is_set)
        {
            bail!("`--{flag}` flag requires the `--rotate` flag to update the CA");
        }

        reject_unsupported("--external-ca", !self.external_ca.is_empty())?;
        if let Some(expiry) = self.cert_expiry {
            update::validate_cert_expiry(expiry)?;
        }

        match (&self.ca_cert, &self.ca_key) {
            (Some(_), None) => {
                bail!("the --ca-cert flag requires that a --ca-key flag be provided as well")
            }
            (None, Some(_)) => {
                bail!("the --ca-key flag requires that a --ca-cert flag be provided as well")
            }
            _ => Ok(()),
        }
    }

    async fn build_request(&self) -> Result<RotateRootCaRequest> {
        let (Some(certificate), Some(key)) = (&self.ca_cert, &self.ca_key) else {
            return Ok(RotateRootCaRequest::default());
        };
        Ok(RotateRootCaRequest {
            certificate_pem: read_pem("--ca-cert", certificate).await?,
            key_pem: read_pem("--ca-key", key).await?,
            ..RotateRootCaRequest::default()
        })
    }
}

/// Reads a file and fails if it is empty. The path may be a pipe from process substitution
/// (`<(command)`).
async fn read_pem(flag: &str, path: &str) -> Result<String> {
    let text = input::read_text(path).await.context(flag.to_owned())?;
    if text.trim().is_empty() {
        bail!("{flag} {path}: the file is empty");
    }
    Ok(text)
}

async fn print_root_ca(client: &Client) -> Result<()> {
    let root =
        get_cluster(client).await?.root_ca.context("manager response contains no root CA")?;
    Ok(output::line(root.certificate_pem.trim_end())?)
}

/// Warns about clients that still trust a replaced root CA. These clients continue to work, but
/// would also accept certificates forged with the old CA key.
fn warn_stale_clients(cluster: &Cluster) {
    let root_digest = cluster.root_ca.as_ref().map_or("", |root| &root.digest);
    let stale: Vec<&str> = cluster
        .api_clients
        .iter()
        .filter(|client| client.kind() == swarm_api::ClientKind::Certificate)
        .filter(|client| client.root_ca_digest != root_digest)
        .map(|client| client.name.as_str())
        .collect();

    if !stale.is_empty() {
        output::diagnostic(format_args!(
            "The following API clients still trust the previous root CA. If its key may be \
             compromised, recreate them with 'swarmctl client create': {}",
            stale.join(", ")
        ));
    }
}

/// Displays progress until all nodes use the new root CA. Fails if the rotation stalls on
/// unavailable nodes.
async fn wait_for_rotation(client: &Client, quiet: bool) -> Result<()> {
    let mut printer = ProgressPrinter::new(quiet);
    let mut last_progress = None;
    let mut changed_at = Instant::now();

    loop {
        let cluster = get_cluster(client).await?;
        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        let root = cluster.root_ca.context("manager response contains no root CA")?;
        let progress = RotationProgress::new(&root, &nodes);
        printer.print(&progress)?;

        if progress.is_done() {
            return Ok(());
        }

        if last_progress.as_ref() != Some(&progress) {
            last_progress = Some(progress);
            changed_at = Instant::now();
        } else if changed_at.elapsed() >= STALL_TIMEOUT
            && let Some(unavailable) = progress.format_blocking_nodes()
        {
            bail!(
                "root rotation is waiting for {unavailable} and continues in the background: it \
                 completes when these nodes recover or are removed with 'swarmctl node rm --force'"
            );
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags() -> CaFlags {
        CaFlags {
            rotate: true,
            ca_cert: None,
            ca_key: None,
            cert_expiry: None,
            external_ca: Vec::new(),
            detach: false,
            quiet: false,
        }
    }

    #[test]
    fn rejects_invalid_flag_combinations() {
        let file = || Some("x".to_owned());
        let error = |flags: CaFlags| flags.validate().unwrap_err().to_string();
        assert_eq!(
            error(CaFlags { rotate: false, ca_cert: file(), ..flags() }),
            "`--ca-cert` flag requires the `--rotate` flag to update the CA"
        );
        assert!(error(CaFlags { ca_cert: file(), ..flags() }).contains("requires that a --ca-key"));
        assert!(error(CaFlags { ca_key: file(), ..flags() }).contains("requires that a --ca-cert"));
        assert_eq!(
            error(CaFlags { external_ca: vec!["x".into()], ..flags() }),
            "--external-ca is not supported yet"
        );
        let short = Some(Duration::from_secs(60));
        assert!(error(CaFlags { cert_expiry: short, ..flags() }).contains("1h0m0s"));
        assert!(flags().validate().is_ok());
    }

    #[tokio::test]
    async fn reports_missing_or_empty_file() {
        let missing = format!("{:#}", read_pem("--ca-key", "/nonexistent/key").await.unwrap_err());
        assert!(missing.starts_with("--ca-key: failed to read /nonexistent/key: "), "{missing}");
        let empty = read_pem("--ca-cert", "/dev/null").await.unwrap_err().to_string();
        assert_eq!(empty, "--ca-cert /dev/null: the file is empty");
    }

    #[tokio::test]
    async fn reads_key_from_pipe() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        std::io::Write::write_all(&mut writer, b"a key").unwrap();
        drop(writer);
        let path = format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&reader));
        assert_eq!(read_pem("--ca-key", &path).await.unwrap(), "a key");
    }
}
