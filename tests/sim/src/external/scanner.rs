//! The vulnerability scanner and the server of its database. They are slow but never fail, because
//! a failed download is retried only after an hour. Calls that only RPCs make are not simulated.

use futures::future::BoxFuture;
use swarm_control::image_query::ImageQuery;
use swarm_rpc::prelude::*;
use swarm_trust::scanner::{ByteStream, Scanner, ScannerHost};

use super::ExternalClient;
use super::offline::{Outcome, fail};

/// Digest of the only database, which every manager is assumed to have.
const DATABASE_DIGEST: &str = "sha256:database";

impl Scanner for ExternalClient {
    /// The SBOM of an image is its digest.
    fn create_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Outcome<Vec<u8>>> {
        Box::pin(async move {
            self.0.external_delay().await;
            Ok(image.reference.digest.clone().unwrap_or_default().into_bytes())
        })
    }

    fn match_sbom<'a>(
        &'a self,
        _: &'a ScannerConfig,
        sbom: Vec<u8>,
    ) -> BoxFuture<'a, Outcome<ScanReport>> {
        Box::pin(async move {
            self.0.external_delay().await;
            self.0.external.lock().scanned.insert(String::from_utf8(sbom)?);
            Ok(ScanReport::default())
        })
    }
}

impl ScannerHost for ExternalClient {
    fn store_file(&self, _: ByteStream) -> BoxFuture<'_, Outcome<ScannerFile>> {
        Box::pin(async move { fail() })
    }

    fn open_file<'a>(&'a self, _: &'a ScannerFile) -> BoxFuture<'a, Outcome<ByteStream>> {
        Box::pin(async move { fail() })
    }

    fn list_files(&self) -> BoxFuture<'_, Outcome<Vec<String>>> {
        Box::pin(async move { Ok(vec![DATABASE_DIGEST.to_owned()]) })
    }

    fn remove_unused<'a>(&'a self, _: &'a ScannerConfig) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { Ok(()) })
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
        file: &'a ScannerFile,
    ) -> BoxFuture<'a, Outcome<ScanDatabase>> {
        Box::pin(async move {
            self.0.external_delay().await;
            let built_at = Some(self.0.now(0).into());
            Ok(ScanDatabase { file: Some(file.clone()), built_at, ..Default::default() })
        })
    }

    fn download_database<'a>(
        &'a self,
        _: &'a str,
        _: Option<&'a ScanDatabase>,
    ) -> BoxFuture<'a, Outcome<Option<ScannerFile>>> {
        Box::pin(async move {
            self.0.external_delay().await;
            Ok(Some(ScannerFile { digest: DATABASE_DIGEST.to_owned(), size_bytes: 1 }))
        })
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
