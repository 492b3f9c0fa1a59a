//! The manager's image scanners, which run in this node's engine.

use std::fmt::Display;
use std::io;

use swarm_agent::images::fetch::Fetcher;
use swarm_agent::images::fetch::export::ExportedImage;
use swarm_api::sanitize::error_message;
use swarm_api::{
    ScanDatabase, ScanImageResponse, ScanOutput, ScanReport, ScannerConfig, ScannerFile,
    ScannerTool,
};
use swarm_engine::Engine;
use swarm_manager::ImageQuery;
use swarm_manager::scanner::{ByteStream, Scanner, ScannerHost};
use swarm_scan::Scanners;

use crate::state::StateDir;

/// Implementation of [`Scanner`] and [`ScannerHost`].
pub struct EngineScanner {
    engine: Engine,
    fetcher: Fetcher,
    scanners: Scanners,
}

impl EngineScanner {
    pub fn new(engine: Engine, fetcher: Fetcher, state: &StateDir) -> io::Result<Self> {
        let scanners = Scanners::new(engine.clone(), std::path::absolute(state.scanner_dir())?);
        Ok(Self { engine, fetcher, scanners })
    }

    async fn export(&self, image: &ImageQuery) -> Result<ExportedImage, String> {
        let (reference, auth) = (image.reference.familiar(), image.auth.as_ref());
        let access = (image.access, image.stack.as_str());
        self.fetcher.export_for_stack(&self.engine, &reference, auth, access).await.map_err(message)
    }
}

fn message(error: impl Display) -> String {
    error_message(&error)
}

#[tonic::async_trait]
impl Scanner for EngineScanner {
    async fn create_sbom(
        &self,
        config: &ScannerConfig,
        image: &ImageQuery,
    ) -> Result<Vec<u8>, String> {
        let ExportedImage { name, archive } = self.export(image).await?;
        self.scanners.create_sbom(config, &name, archive).await.map_err(message)
    }

    async fn match_sbom(
        &self,
        config: &ScannerConfig,
        sbom: Vec<u8>,
    ) -> Result<ScanReport, String> {
        self.scanners.match_sbom(config, sbom).await.map_err(message)
    }
}

#[tonic::async_trait]
impl ScannerHost for EngineScanner {
    async fn store_file(&self, data: ByteStream) -> Result<ScannerFile, String> {
        self.scanners.files().store(data).await.map_err(message)
    }

    async fn open_file(&self, file: &ScannerFile) -> Result<ByteStream, String> {
        self.scanners.files().open(file).await.map_err(message)
    }

    async fn list_files(&self) -> Result<Vec<String>, String> {
        self.scanners.files().list().await.map_err(message)
    }

    async fn remove_unused(&self, config: &ScannerConfig) -> Result<(), String> {
        self.scanners.remove_unused(config).await.map_err(message)
    }

    async fn store_image(&self, image: &ImageQuery) -> Result<ScannerTool, String> {
        let ExportedImage { name, archive } = self.export(image).await?;
        let file = Some(self.store_file(archive).await?);
        Ok(ScannerTool { file, image: name, version: String::new() })
    }

    async fn tool_version(&self, name: &'static str, tool: &ScannerTool) -> Result<String, String> {
        self.scanners.tool_version(name, tool).await.map_err(message)
    }

    async fn install_database(
        &self,
        grype: &ScannerTool,
        file: &ScannerFile,
    ) -> Result<ScanDatabase, String> {
        self.scanners.install_database(grype, file).await.map_err(message)
    }

    async fn download_database(
        &self,
        url: &str,
        current: Option<&ScanDatabase>,
    ) -> Result<Option<ScannerFile>, String> {
        self.scanners.files().download_database(url, current).await.map_err(message)
    }

    async fn scan_archive(
        &self,
        config: &ScannerConfig,
        image: String,
        output: ScanOutput,
        archive: ByteStream,
    ) -> Result<ScanImageResponse, String> {
        self.scanners.scan_archive(config, image, output, archive).await.map_err(message)
    }
}
