//! The interface to the image scanners, which `engine_scanner` implements with the container
//! engine.
//!
//! `Cluster.scanner` holds the configuration and identifies the database.

pub(crate) mod service;
mod update;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use swarm_access::managers::peers::PeerChannels;
use swarm_api::{ScanDatabase, ScanReport, ScannerConfig, ScannerFile, ScannerTool};
use swarm_control::image_query::ImageQuery;
use swarm_controller::clock::Clock;
use swarm_raft_store::{Replica, View};
use swarm_rpc::{ScanImageResponse, ScanOutput};
use tokio::sync::Mutex;

/// Content of a file.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// The error of an implementation of [`Scanner`]. Its message is shown to the user.
pub type ScannerError = Box<dyn std::error::Error + Send + Sync>;

/// Runs Syft and Grype on this manager. Calls wait in a queue, have a timeout, and stop their
/// container when dropped.
pub trait Scanner: Send + Sync {
    /// Returns the SBOM of an image, in a format that only [`Self::match_sbom`] reads. If this node
    /// does not have the image, it is fetched from its registry or another node. For an index, the
    /// image for this node's platform is used.
    fn create_sbom<'a>(
        &'a self,
        config: &'a ScannerConfig,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<u8>, ScannerError>>;

    /// Lists the vulnerabilities of the packages in an SBOM. Fails without a database, but not with
    /// an outdated one.
    fn match_sbom<'a>(
        &'a self,
        config: &'a ScannerConfig,
        sbom: Vec<u8>,
    ) -> BoxFuture<'a, Result<ScanReport, ScannerError>>;
}

/// Stores the files of the scanners on this manager, and runs the scanners for their setup.
pub trait ScannerHost: Scanner {
    /// Stores a file under its digest.
    fn store_file(&self, data: ByteStream) -> BoxFuture<'_, Result<ScannerFile, ScannerError>>;

    /// Returns the content of a stored file.
    fn open_file<'a>(
        &'a self,
        file: &'a ScannerFile,
    ) -> BoxFuture<'a, Result<ByteStream, ScannerError>>;

    /// Returns the digests of the stored files.
    fn list_files(&self) -> BoxFuture<'_, Result<Vec<String>, ScannerError>>;

    /// Deletes the files that `config` does not refer to, except for recent ones.
    fn remove_unused<'a>(
        &'a self,
        config: &'a ScannerConfig,
    ) -> BoxFuture<'a, Result<(), ScannerError>>;

    /// Stores an archive of an image. The version of the result is empty.
    fn store_image<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<ScannerTool, ScannerError>>;

    /// Returns the version of a scanner. Fails unless it is the program `name`.
    fn tool_version<'a>(
        &'a self,
        name: &'static str,
        tool: &'a ScannerTool,
    ) -> BoxFuture<'a, Result<String, ScannerError>>;

    /// Unpacks a database archive. Fails if `grype` does not accept it.
    fn install_database<'a>(
        &'a self,
        grype: &'a ScannerTool,
        file: &'a ScannerFile,
    ) -> BoxFuture<'a, Result<ScanDatabase, ScannerError>>;

    /// Stores the latest database archive at `url`. Returns `None` if it is not newer than
    /// `current`.
    fn download_database<'a>(
        &'a self,
        url: &'a str,
        current: Option<&'a ScanDatabase>,
    ) -> BoxFuture<'a, Result<Option<ScannerFile>, ScannerError>>;

    /// Scans an archive of the image named `image`.
    fn scan_archive<'a>(
        &'a self,
        config: &'a ScannerConfig,
        image: String,
        output: ScanOutput,
        archive: ByteStream,
    ) -> BoxFuture<'a, Result<ScanImageResponse, ScannerError>>;
}

/// This manager's scanners, and its connections to the other managers.
#[derive(Clone)]
pub(crate) struct ClusterScanner {
    pub host: Arc<dyn ScannerHost>,
    pub replica: Replica,
    /// Used for nothing else, so that a transfer does not delay other requests.
    /// `None` in a simulation.
    pub peers: Option<PeerChannels>,
    /// ID of the local node.
    pub node_id: String,
    pub clock: Clock,
    /// Held during a database update.
    pub update_lock: Arc<Mutex<()>>,
}

/// Returns the configuration, or `None` if the scanners are not set up.
pub(crate) fn stored_config(view: &View) -> Option<&ScannerConfig> {
    view.cluster()?.scanner.as_ref()
}
