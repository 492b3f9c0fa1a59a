//! `swarmctl scan setup`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::image::scanner::NO_DATABASE;
use swarm_rpc::scanner_tool_source::Source;
use swarm_rpc::{ScannerToolSource, SetupScannerRequest};

use super::upload::Upload;
use super::{db, into_response, status};
use crate::client::Client;
use crate::{output, registry_auth};

// Options for `scan setup`. A later setup keeps what they do not mention.
#[derive(Args, Debug)]
pub struct SetupFlags {
    /// Upload this Syft program instead of using an image
    #[arg(long, value_name = "FILE", conflicts_with = "syft_image")]
    syft: Option<PathBuf>,
    /// Upload this Grype program instead of using an image
    #[arg(long, value_name = "FILE", conflicts_with = "grype_image")]
    grype: Option<PathBuf>,
    /// Image whose entrypoint is Syft (default: a tested version of anchore/syft)
    #[arg(long, value_name = "IMAGE")]
    syft_image: Option<String>,
    /// Image whose entrypoint is Grype (default: a tested version of anchore/grype)
    #[arg(long, value_name = "IMAGE")]
    grype_image: Option<String>,
    /// Import this database archive instead of downloading one
    #[arg(long, value_name = "FILE")]
    db: Option<PathBuf>,
    /// Source of the daily database updates (default: Anchore's server)
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    db_url: Option<String>,
    /// Disable database downloads
    #[arg(long, conflicts_with = "db_url")]
    offline: bool,
}

impl SetupFlags {
    /// Sets up the scanners. A failed download of the database is only a warning, because SBOMs do
    /// not need it.
    pub async fn run(self, client: &Client) -> Result<()> {
        let syft = open(self.syft.as_deref()).await?;
        let grype = open(self.grype.as_deref()).await?;
        let database = open(self.db.as_deref()).await?;
        status::fetch(client).await?;

        let request = SetupScannerRequest {
            syft: to_source(client, syft, self.syft_image).await?,
            grype: to_source(client, grype, self.grype_image).await?,
            database: match database {
                Some(upload) => Some(upload.send(client).await?),
                None => None,
            },
            // An empty URL disables downloads.
            database_url: self.db_url.or(self.offline.then(String::new)),
        };
        let config = into_response(client, client.scanner().setup_scanner(request).await).await?;

        output::line(format_args!("Syft {}", status::describe_tool(config.syft.as_ref())))?;
        output::line(format_args!("Grype {}", status::describe_tool(config.grype.as_ref())))?;

        if let Some(database) = &config.database {
            return db::print_result("Using the", database);
        }

        if !config.database_url.is_empty() {
            output::diagnostic(format_args!(
                "downloading the database from {}",
                config.database_url
            ));
            match db::update(client).await {
                Ok(()) => return Ok(()),
                Err(error) => output::warning(format_args!("{error:#}")),
            }
        }

        output::warning(NO_DATABASE);
        Ok(())
    }
}

async fn open(path: Option<&Path>) -> Result<Option<Upload<'_>>> {
    match path {
        Some(path) => Upload::open(path).await.map(Some),
        None => Ok(None),
    }
}

async fn to_source(
    client: &Client,
    program: Option<Upload<'_>>,
    image: Option<String>,
) -> Result<Option<ScannerToolSource>> {
    let (source, auth) = match (program, image) {
        (Some(program), _) => (Source::Program(program.send(client).await?), None),
        (None, Some(image)) => {
            let auth = registry_auth::try_auth_for(&image).await;
            (Source::Image(image), auth)
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(ScannerToolSource { source: Some(source), auth }))
}
