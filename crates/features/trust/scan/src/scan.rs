//! Creates SBOMs with Syft, and matches them with Grype.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use swarm_api::image::scanner::{GRYPE, MAX_SBOM_SIZE, SYFT};
use swarm_api::{ScanReport, ScannerConfig};
use swarm_rpc::{ScanImageResponse, ScanOutput};
use tokio::task::spawn_blocking;

use crate::container::{Command, WORK_DIR};
use crate::error::{Result, ScanError, ToolError};
use crate::files::{ByteStream, write_stream};
use crate::temp_dir::TempDir;
use crate::{Scanners, report};

/// Syft's own format, which has all the information that Grype matches on.
const NATIVE_FORMAT: &str = "syft-json";
/// Maximum size of Grype's JSON report in bytes.
const MAX_REPORT_SIZE: u64 = 256 << 20;
const INPUT: &str = "/input";
const OUTPUT_FILE: &str = "output.json";

impl Scanners {
    /// Produces `output` for an archive in the format of `docker save`. `image` names the image in
    /// an SBOM.
    pub async fn scan_archive(
        &self,
        config: &ScannerConfig,
        image: String,
        output: ScanOutput,
        archive: ByteStream,
    ) -> Result<ScanImageResponse> {
        let format = match output {
            ScanOutput::Report => NATIVE_FORMAT,
            ScanOutput::SpdxJson => "spdx-json",
            ScanOutput::CyclonedxJson => "cyclonedx-json",
        };

        let sbom = self.run_syft(config, &image, format, archive).await?;
        if output != ScanOutput::Report {
            return Ok(ScanImageResponse { image, report: None, sbom });
        }
        let report = Some(self.match_sbom(config, sbom).await?);
        Ok(ScanImageResponse { image, report, sbom: Vec::new() })
    }

    /// Returns the SBOM of an image archive, in the format of [`Self::match_sbom`].
    pub async fn create_sbom(
        &self,
        config: &ScannerConfig,
        image: &str,
        archive: ByteStream,
    ) -> Result<Vec<u8>> {
        self.run_syft(config, image, NATIVE_FORMAT, archive).await
    }

    /// Lists the vulnerabilities of the packages in an SBOM.
    pub async fn match_sbom(&self, config: &ScannerConfig, sbom: Vec<u8>) -> Result<ScanReport> {
        let grype = config.grype.as_ref().ok_or(ScanError::NotSetUp)?;
        let database = config.database.as_ref().ok_or(ScanError::NoDatabase)?;
        let file = database.file.as_ref().ok_or(ScanError::NoDatabase)?;

        let sbom = Bytes::from(sbom);
        let dir = self.with_input(stream::iter([Ok(sbom.clone())]).boxed()).await?;
        let count = spawn_blocking(move || report::count_packages(&sbom)).await?;
        let package_count = count.map_err(|error| invalid_output(SYFT, error))?;

        let source = format!("sbom:{INPUT}");
        let target = format!("{WORK_DIR}/{OUTPUT_FILE}");
        let command = Command::new(&[&source, "-o", "json", "--file", &target])
            .with_input(dir.input(), INPUT);

        let in_use = self.0.database_users.read().await;
        let command = self.with_database(command, grype, file).await?;
        let result = self.run(GRYPE, grype, command, &dir).await;
        drop(in_use);

        if result.as_ref().is_err_and(ScanError::is_tool_exit) {
            self.remove_database_if_damaged(grype, file).await?;
        }
        let log = result?.stderr;

        let report = spawn_blocking(move || {
            let json = dir.read_output(OUTPUT_FILE, MAX_REPORT_SIZE)?;
            report::parse(&json, &log, package_count).map_err(|error| invalid_output(GRYPE, error))
        })
        .await??;
        Ok(ScanReport { database: Some(database.clone()), ..report })
    }

    async fn run_syft(
        &self,
        config: &ScannerConfig,
        image: &str,
        format: &str,
        archive: ByteStream,
    ) -> Result<Vec<u8>> {
        let syft = config.syft.as_ref().ok_or(ScanError::NotSetUp)?;
        let dir = self.with_input(archive).await?;

        let (name, digest) = image.split_once('@').unwrap_or((image, ""));
        let source = format!("docker-archive:{INPUT}");
        let command =
            Command::new(&["scan", &source, "-o", &format!("{format}={WORK_DIR}/{OUTPUT_FILE}")])
                .with_env("SYFT_SOURCE_NAME", name)
                .with_env("SYFT_SOURCE_VERSION", digest)
                .with_input(dir.input(), INPUT);
        self.run(SYFT, syft, command, &dir).await?;

        spawn_blocking(move || dir.read_output(OUTPUT_FILE, MAX_SBOM_SIZE as u64)).await?
    }

    /// Creates the directory of a job with this input file.
    async fn with_input(&self, input: ByteStream) -> Result<Arc<TempDir>> {
        let dir = self.temp_dir().await?;
        write_stream(&dir.input(), input, |_| {}).await?;
        Ok(dir)
    }
}

fn invalid_output(tool: &'static str, error: serde_json::Error) -> ScanError {
    ScanError::Tool { tool, reason: ToolError::InvalidOutput(error) }
}
