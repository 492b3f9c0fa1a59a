//! The interface to the image scanners, which the node implements with its container engine.
//!
//! `Cluster.scanner` holds the configuration and identifies the database. Errors are messages for the user.

use swarm_api::{ScanReport, ScannerConfig};

use crate::image_query::ImageQuery;

/// Runs Syft and Grype on this manager. Calls wait in a queue, have a timeout, and stop their container when dropped.
#[tonic::async_trait]
pub trait Scanner: Send + Sync {
    /// Returns the SBOM of an image, in a format that only [`Self::match_sbom`] reads. If this node does not have the image, it
    /// is fetched from its registry or another node. For an index, the image for this node's platform is used.
    async fn create_sbom(
        &self,
        config: &ScannerConfig,
        image: &ImageQuery,
    ) -> Result<Vec<u8>, String>;

    /// Lists the vulnerabilities of the packages in an SBOM. Fails without a database, but not with an outdated one.
    async fn match_sbom(&self, config: &ScannerConfig, sbom: Vec<u8>)
    -> Result<ScanReport, String>;
}
