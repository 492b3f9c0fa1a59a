//! The manager's image scanners, which run in this node's engine.

use std::io;
use std::path::Path;

use futures::future::BoxFuture;
use swarm_agent::images::fetch::Fetcher;
use swarm_agent::images::fetch::export::ExportedImage;
use swarm_api::text::sanitize::error_message;
use swarm_api::{ScanDatabase, ScanReport, ScannerConfig, ScannerFile, ScannerTool};
use swarm_control::image_query::ImageQuery;
use swarm_engine::Engine;
use swarm_rpc::{ScanImageResponse, ScanOutput};
use swarm_scan::Scanners;

use crate::scanner::{ByteStream, Scanner, ScannerError, ScannerHost};

/// Implementation of [`Scanner`] and [`ScannerHost`].
pub struct EngineScanner {
    engine: Engine,
    fetcher: Fetcher,
    scanners: Scanners,
}

impl EngineScanner {
    /// Creates the scanners, which keep their files in `dir`.
    pub fn new(engine: Engine, fetcher: Fetcher, dir: &Path) -> io::Result<Self> {
        let scanners = Scanners::new(engine.clone(), std::path::absolute(dir)?);
        Ok(Self { engine, fetcher, scanners })
    }

    async fn export(&self, image: &ImageQuery) -> Result<ExportedImage, ScannerError> {
        let reference = image.reference.familiar();
        let access = (image.access, image.stack.as_str());
        self.fetcher
            .export_for_stack(&self.engine, &reference, image.auth.as_ref(), access)
            .await
            .map_err(truncate)
    }
}

/// An error whose message is displayed with a limited length, because it can quote a registry.
#[derive(Debug, thiserror::Error)]
#[error("{}", error_message(.0))]
struct Truncated(ScannerError);

fn truncate(error: impl Into<ScannerError>) -> ScannerError {
    Box::new(Truncated(error.into()))
}

impl Scanner for EngineScanner {
    fn create_sbom<'a>(
        &'a self,
        config: &'a ScannerConfig,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<u8>, ScannerError>> {
        Box::pin(async move {
            let ExportedImage { name, archive } = self.export(image).await?;
            self.scanners.create_sbom(config, &name, archive).await.map_err(truncate)
        })
    }

    fn match_sbom<'a>(
        &'a self,
        config: &'a ScannerConfig,
        sbom: Vec<u8>,
    ) -> BoxFuture<'a, Result<ScanReport, ScannerError>> {
        Box::pin(async move { self.scanners.match_sbom(config, sbom).await.map_err(truncate) })
    }
}

impl ScannerHost for EngineScanner {
    fn store_file(&self, data: ByteStream) -> BoxFuture<'_, Result<ScannerFile, ScannerError>> {
        Box::pin(async move { self.scanners.files().store(data).await.map_err(truncate) })
    }

    fn open_file<'a>(
        &'a self,
        file: &'a ScannerFile,
    ) -> BoxFuture<'a, Result<ByteStream, ScannerError>> {
        Box::pin(async move { self.scanners.files().open(file).await.map_err(truncate) })
    }

    fn list_files(&self) -> BoxFuture<'_, Result<Vec<String>, ScannerError>> {
        Box::pin(async move { self.scanners.files().list().await.map_err(truncate) })
    }

    fn remove_unused<'a>(
        &'a self,
        config: &'a ScannerConfig,
    ) -> BoxFuture<'a, Result<(), ScannerError>> {
        Box::pin(async move { self.scanners.remove_unused(config).await.map_err(truncate) })
    }

    fn store_image<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<ScannerTool, ScannerError>> {
        Box::pin(async move {
            let ExportedImage { name, archive } = self.export(image).await?;
            let file = Some(self.store_file(archive).await?);
            Ok(ScannerTool { file, image: name, version: String::new() })
        })
    }

    fn tool_version<'a>(
        &'a self,
        name: &'static str,
        tool: &'a ScannerTool,
    ) -> BoxFuture<'a, Result<String, ScannerError>> {
        Box::pin(async move { self.scanners.tool_version(name, tool).await.map_err(truncate) })
    }

    fn install_database<'a>(
        &'a self,
        grype: &'a ScannerTool,
        file: &'a ScannerFile,
    ) -> BoxFuture<'a, Result<ScanDatabase, ScannerError>> {
        Box::pin(async move { self.scanners.install_database(grype, file).await.map_err(truncate) })
    }

    fn download_database<'a>(
        &'a self,
        url: &'a str,
        current: Option<&'a ScanDatabase>,
    ) -> BoxFuture<'a, Result<Option<ScannerFile>, ScannerError>> {
        Box::pin(async move {
            self.scanners.files().download_database(url, current).await.map_err(truncate)
        })
    }

    fn scan_archive<'a>(
        &'a self,
        config: &'a ScannerConfig,
        image: String,
        output: ScanOutput,
        archive: ByteStream,
    ) -> BoxFuture<'a, Result<ScanImageResponse, ScannerError>> {
        Box::pin(async move {
            self.scanners.scan_archive(config, image, output, archive).await.map_err(truncate)
        })
    }
}
