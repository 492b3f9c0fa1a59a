//! A scanner host whose calls all fail, so that the routes of the scanners can be tested without an engine.

use super::*;
use crate::image_query::ImageQuery;
use crate::scanner::{ByteStream, Scanner};

struct FailingScanner;

type Outcome<T> = Result<T, String>;

fn fail<T>() -> Outcome<T> {
    Err("this manager has no engine".into())
}

/// Returns the routes of `manager`, including those of the scanners.
pub fn routes_with_scanner(manager: &Manager) -> Routes {
    let inner = &*manager.0;
    let scanner = ClusterScanner {
        host: Arc::new(FailingScanner),
        replica: inner.replica.clone(),
        peers: inner.peers.clone(),
        node_id: inner.credentials.identity().node_id.clone(),
        clock: inner.clock.clone(),
        update_lock: Arc::default(),
    };
    routes::routes(inner, Some(scanner))
}

#[tonic::async_trait]
impl Scanner for FailingScanner {
    async fn create_sbom(&self, _: &ScannerConfig, _: &ImageQuery) -> Outcome<Vec<u8>> {
        fail()
    }

    async fn match_sbom(&self, _: &ScannerConfig, _: Vec<u8>) -> Outcome<ScanReport> {
        fail()
    }
}

#[tonic::async_trait]
impl ScannerHost for FailingScanner {
    async fn store_file(&self, _: ByteStream) -> Outcome<ScannerFile> {
        fail()
    }

    async fn open_file(&self, _: &ScannerFile) -> Outcome<ByteStream> {
        fail()
    }

    async fn list_files(&self) -> Outcome<Vec<String>> {
        fail()
    }

    async fn remove_unused(&self, _: &ScannerConfig) -> Outcome<()> {
        fail()
    }

    async fn store_image(&self, _: &ImageQuery) -> Outcome<ScannerTool> {
        fail()
    }

    async fn tool_version(&self, _: &'static str, _: &ScannerTool) -> Outcome<String> {
        fail()
    }

    async fn install_database(&self, _: &ScannerTool, _: &ScannerFile) -> Outcome<ScanDatabase> {
        fail()
    }

    async fn download_database(
        &self,
        _: &str,
        _: Option<&ScanDatabase>,
    ) -> Outcome<Option<ScannerFile>> {
        fail()
    }

    async fn scan_archive(
        &self,
        _: &ScannerConfig,
        _: String,
        _: ScanOutput,
        _: ByteStream,
    ) -> Outcome<ScanImageResponse> {
        fail()
    }
}
