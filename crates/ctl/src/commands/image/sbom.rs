//! `swarmctl image sbom`.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use swarm_rpc::ScanOutput;

use super::scan::request_scan;
use crate::client::Client;
use crate::output;

#[derive(ValueEnum, Clone, Copy, Debug)]
enum SbomFormat {
    #[value(alias = "spdx-json")]
    Spdx,
    #[value(alias = "cyclonedx-json")]
    Cyclonedx,
}

#[derive(Args, Debug)]
pub struct SbomFlags {
    /// Format of the JSON document
    #[arg(long, value_name = "FORMAT", default_value = "spdx", ignore_case = true)]
    format: SbomFormat,
    /// Output file (default: STDOUT)
    #[arg(short, long, value_name = "FILE", value_parser = parse_output)]
    output: Option<PathBuf>,
    /// Image on this node or in a registry
    image: String,
}

impl SbomFlags {
    /// Writes the SBOM.
    pub async fn run(self, client: &Client) -> Result<()> {
        let format = match self.format {
            SbomFormat::Spdx => ScanOutput::SpdxJson,
            SbomFormat::Cyclonedx => ScanOutput::CyclonedxJson,
        };
        let sbom = request_scan(client, self.image, format).await?.sbom;

        match self.output.as_ref().filter(|path| path.as_os_str() != "-") {
            Some(path) => tokio::fs::write(path, sbom)
                .await
                .with_context(|| format!("failed to write {}", path.display())),
            // The document contains text from the image, which must not control the terminal.
            None if output::stdout_is_terminal() => {
                Ok(output::multiline(String::from_utf8_lossy(&sbom).trim_end())?)
            }
            None => Ok(output::write_bytes(&sbom)?),
        }
    }
}

/// Rejects the values with which `-o` selects a format in other commands.
fn parse_output(text: &str) -> Result<PathBuf> {
    ensure!(
        !matches!(text, "json" | "yaml"),
        "expected a file, such as sbom.json; without this option, JSON is written to STDOUT"
    );
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_a_file_and_not_a_format() {
        assert!(parse_output("json").is_err());
        assert_eq!(parse_output("./json").unwrap(), PathBuf::from("./json"));
    }
}
