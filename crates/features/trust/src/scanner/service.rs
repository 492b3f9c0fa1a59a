//! The gRPC service of the image scanners. Their setup is in [`setup`].

mod setup;
mod slots;

use std::io;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use swarm_access::authorize::calling_node;
use swarm_access::error::ApiError;
use swarm_api::image::scanner::{NO_DATABASE, NOT_SET_UP};
use swarm_ca::Caller;
use swarm_control::context::ControlContext;
use swarm_raft_store::View;
use swarm_reference::{ImageRef, is_image_id};
use swarm_rpc::audit;
use swarm_rpc::prelude::*;
use swarm_rpc::scanner_control_server::ScannerControl;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use self::slots::ScanSlots;
use crate::scanner::{ClusterScanner, stored_config};

/// Timeout for the first message of a scan, which a node sends with its request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves [`ScannerControl`].
pub struct ScannerService {
    context: ControlContext,
    scanner: ClusterScanner,
    slots: ScanSlots,
}

impl ScannerService {
    pub(crate) fn new(context: ControlContext, scanner: ClusterScanner) -> Self {
        Self { context, scanner, slots: ScanSlots::default() }
    }

    /// Returns the context of a request that changes the configuration.
    fn begin<T>(&self, rpc: &str, request: &Request<T>) -> Result<ControlContext, Status> {
        audit::set_object(request, |_| "scanner".into());
        self.context.for_request(rpc, request)
    }
}

impl ScannerControl for ScannerService {
    async fn get_scanner_status(
        &self,
        _: Request<GetScannerStatusRequest>,
    ) -> Result<Response<GetScannerStatusResponse>, Status> {
        let view = self.context.view().await?;
        let config = stored_config(&view).cloned();
        let managers = match &config {
            Some(config) => self.scanner.replica_statuses(&view, config).await,
            None => Vec::new(),
        };
        Ok(Response::new(GetScannerStatusResponse { config, managers }))
    }

    async fn upload_scanner_file(
        &self,
        request: Request<Streaming<ScannerChunk>>,
    ) -> Result<Response<ScannerFile>, Status> {
        audit::set_object(&request, |_| "scanner".into());
        let data =
            request.into_inner().map_ok(|chunk| chunk.data).map_err(io::Error::other).boxed();
        let file = self
            .scanner
            .host
            .store_file(data)
            .await
            .map_err(|error| ApiError::Conflict(error.to_string()))?;
        Ok(Response::new(file))
    }

    async fn setup_scanner(
        &self,
        request: Request<SetupScannerRequest>,
    ) -> Result<Response<ScannerConfig>, Status> {
        let context = self.begin("setup_scanner", &request)?;
        Ok(Response::new(setup::apply(&context, &*self.scanner.host, request.into_inner()).await?))
    }

    async fn remove_scanner(
        &self,
        request: Request<RemoveScannerRequest>,
    ) -> Result<Response<RemoveScannerResponse>, Status> {
        let context = self.begin("remove_scanner", &request)?;
        setup::remove(&context).await?;
        Ok(Response::new(RemoveScannerResponse {}))
    }

    async fn import_scan_database(
        &self,
        request: Request<ImportScanDatabaseRequest>,
    ) -> Result<Response<ScanDatabase>, Status> {
        let context = self.begin("import_scan_database", &request)?;
        if stored_config(&context.view().await?).is_none() {
            return Err(ApiError::Conflict(NOT_SET_UP.into()).into());
        }

        let database = Some(request.into_inner().file.unwrap_or_default());
        let request = SetupScannerRequest { database, ..Default::default() };
        let config = setup::apply(&context, &*self.scanner.host, request).await?;
        Ok(Response::new(config.database.unwrap_or_default()))
    }

    async fn update_scan_database(
        &self,
        request: Request<UpdateScanDatabaseRequest>,
    ) -> Result<Response<UpdateScanDatabaseResponse>, Status> {
        audit::set_object(&request, |_| "scanner".into());
        Ok(Response::new(self.scanner.update_database().await?))
    }

    async fn check_scanner(
        &self,
        request: Request<CheckScannerRequest>,
    ) -> Result<Response<CheckScannerResponse>, Status> {
        let view = self.context.view().await?;
        usable_config(&view, parse_output(request.get_ref().output)?)?;
        Ok(Response::new(CheckScannerResponse {}))
    }

    async fn scan_archive(
        &self,
        request: Request<Streaming<ScanArchiveRequest>>,
    ) -> Result<Response<ScanImageResponse>, Status> {
        let role = match request.extensions().get::<Caller>() {
            Some(Caller::Node { role, .. }) => *role,
            _ => NodeRole::Worker,
        };

        // The request does not wait, because its unread data would stall the other streams of its
        // connection.
        let _slot = self.slots.try_acquire(&calling_node(&request)?, role)?;

        let mut messages = request.into_inner();
        let header = timeout(HEADER_TIMEOUT, messages.message())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the image to scan"))?;
        let header = header?.unwrap_or_default();
        if !is_image_id(&header.image) {
            ImageRef::parse(&header.image).map_err(|e| ApiError::Invalid(e.to_string()))?;
        }

        let output = parse_output(header.output)?;
        let config = usable_config(&self.context.store.view(), output)?;
        let archive = messages.map_ok(|message| message.data).map_err(io::Error::other).boxed();
        let response = self
            .scanner
            .host
            .scan_archive(&config, header.image, output, archive)
            .await
            .map_err(|error| ApiError::Conflict(error.to_string()))?;
        Ok(Response::new(response))
    }
}

fn parse_output(output: i32) -> Result<ScanOutput, ApiError> {
    ScanOutput::try_from(output).map_err(|_| ApiError::Invalid(format!("unknown output {output}")))
}

/// Returns the configuration, if the scanners can produce `output` with it.
fn usable_config(view: &View, output: ScanOutput) -> Result<ScannerConfig, ApiError> {
    match stored_config(view) {
        None => Err(ApiError::Conflict(NOT_SET_UP.into())),
        Some(config) if output == ScanOutput::Report && config.database.is_none() => {
            Err(ApiError::Conflict(NO_DATABASE.into()))
        }
        Some(config) => Ok(config.clone()),
    }
}
