//! A scanner host whose calls all fail, so that the routes of the scanners can be tested without an engine.

use futures::future::BoxFuture;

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

impl Scanner for FailingScanner {
    fn create_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Outcome<Vec<u8>>> {
        Box::pin(async move { fail() })
    }

    fn match_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: Vec<u8>,
    ) -> BoxFuture<'a, Outcome<ScanReport>> {
        Box::pin(async move { fail() })
    }
}

impl ScannerHost for FailingScanner {
    fn store_file(&self, _: ByteStream) -> BoxFuture<'_, Outcome<ScannerFile>> {
        Box::pin(async move { fail() })
    }

    fn open_file<'a>(&'a self, _: &'a ScannerFile) -> BoxFuture<'a, Outcome<ByteStream>> {
        Box::pin(async move { fail() })
    }

    fn list_files(&self) -> BoxFuture<'_, Outcome<Vec<String>>> {
        Box::pin(async move { fail() })
    }

    fn remove_unused<'a>(&'a self, _: &'a ScannerConfig) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { fail() })
    }

    fn store_image<'a>(&'a self, _: &'a ImageQuery) -> BoxFuture<'a, Outcome<ScannerTool>> {
        Box::pin(async move { fail() })
    }

    fn tool_version<'a>(
        &'a self,
        _: &'static str,
        _: &'a ScannerTool,
    ) -> BoxFuture<'a, Outcome<String>> {
        Box::pin(async move { fail() })
    }

    fn install_database<'a>(
        &'a self,
        _: &'a ScannerTool,
        _: &'a ScannerFile,
    ) -> BoxFuture<'a, Outcome<ScanDatabase>> {
        Box::pin(async move { fail() })
    }

    fn download_database<'a>(
        &'a self,
        _: &'a str,
        _: Option<&'a ScanDatabase>,
    ) -> BoxFuture<'a, Outcome<Option<ScannerFile>>> {
        Box::pin(async move { fail() })
    }

    fn scan_archive<'a>(
        &'a self,
        _: &'a ScannerConfig,
        _: String,
        _: ScanOutput,
        _: ByteStream,
    ) -> BoxFuture<'a, Outcome<ScanImageResponse>> {
        Box::pin(async move { fail() })
    }
}
