//! Scans for the clients of this node. The node supplies the image, and the leader runs the
//! scanners.

use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use swarm_api::image::scanner::MAX_SBOM_SIZE;
use swarm_api::text::sanitize::error_message;
use swarm_engine::Engine;
use swarm_image::Restriction;
use swarm_rpc::scanner_control_client::ScannerControlClient;
use swarm_rpc::{CheckScannerRequest, ScanArchiveRequest, ScanImageRequest, ScanImageResponse};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::to_status;
use crate::images::fetch::{FetchError, Fetcher};

/// Timeout for a manager's response, after which the next one is tried. Covers an election.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(12);

/// Maximum size of a response in bytes, which leaves space for the findings next to an SBOM.
const MAX_RESPONSE_SIZE: usize = 2 * MAX_SBOM_SIZE;

/// Sends the image to the leader and returns the result. `fetcher` is `None` if this node is not in
/// a cluster.
pub async fn run(
    engine: &Engine,
    fetcher: Option<Fetcher>,
    request: ScanImageRequest,
    restriction: Option<Restriction>,
) -> Result<ScanImageResponse, Status> {
    let ScanImageRequest { reference, auth, output } = request;
    let fetcher = fetcher.ok_or_else(|| {
        Status::failed_precondition(
            "images are scanned by the managers of a swarm: run 'swarmctl init' or \
             'swarmctl join' first",
        )
    })?;
    let mut client = connect(&fetcher, output).await?;

    let exported = fetcher.export(engine, &reference, auth.as_ref(), restriction).await;
    let exported = exported.map_err(|error| match error {
        FetchError::Store(error) => to_status(error),
        error => Status::not_found(error_message(&error)),
    })?;

    // A gRPC request stream cannot carry an error. If the export fails, the stream therefore just
    // ends, and the error is kept here to be returned instead of the leader's response.
    let export_error = Arc::new(OnceLock::new());
    let chunks = exported.archive.scan(export_error.clone(), |export_error, chunk| {
        ready(match chunk {
            Ok(data) => Some(ScanArchiveRequest { data, ..Default::default() }),
            Err(error) => {
                let _ = export_error.set(error_message(&error));
                None
            }
        })
    });

    let header = ScanArchiveRequest { image: exported.name, output, ..Default::default() };
    // Box the call's future. The compiler otherwise fails to prove that the future of this function
    // is `Send`.
    let response = client.scan_archive(stream::iter([header]).chain(chunks).boxed()).boxed().await;

    match export_error.get() {
        Some(error) => Err(Status::internal(format!("failed to export {reference}: {error}"))),
        None => Ok(response?.into_inner()),
    }
}

/// Returns a client for the first manager that responds. Fails if the scanners cannot produce
/// `output`.
async fn connect(fetcher: &Fetcher, output: i32) -> Result<ScannerControlClient<Channel>, Status> {
    let mut last_error = Status::unavailable("no manager is reachable");
    for channel in fetcher.manager_channels()? {
        let mut client =
            ScannerControlClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
        match timeout(MANAGER_TIMEOUT, client.check_scanner(CheckScannerRequest { output })).await {
            Ok(Ok(_)) => return Ok(client),
            Ok(Err(error)) if matches!(error.code(), Code::Unavailable | Code::Unknown) => {
                last_error = error;
            }
            Ok(Err(error)) => return Err(error),
            Err(_elapsed) => {}
        }
    }
    Err(last_error)
}
