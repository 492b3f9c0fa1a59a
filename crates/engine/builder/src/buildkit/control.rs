//! The `moby.buildkit.v1.Control` service, which starts and monitors builds.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::{BuildResult, ContextOwner, Entitlement};
use futures::Stream;
use futures::future::BoxFuture;
use tokio::io::{AsyncWriteExt, split};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::buildkit::error::{BuildkitError, from_rpc_status};
use crate::buildkit::export;
use crate::buildkit::job::Job;
use crate::buildkit::options::Options;
use crate::buildkit::proto::control::control_server::Control;
use crate::buildkit::proto::control::{
    BuildHistoryEvent, BuildHistoryRequest, BytesMessage, DiskUsageRequest, DiskUsageResponse,
    Exporter, InfoRequest, InfoResponse, ListWorkersRequest, ListWorkersResponse, PruneRequest,
    SolveRequest, SolveResponse, StatusRequest, StatusResponse, UpdateBuildHistoryRequest,
    UpdateBuildHistoryResponse, UsageRecord,
};
use crate::buildkit::service::Service;
use crate::buildkit::session::SessionInfo;
use crate::buildkit::solve::Solve;
use crate::buildkit::{audit, run_session, usage, worker};

/// Buffer size of a tunneled session in bytes.
const SESSION_BUFFER_SIZE: usize = 256 << 10;
/// Cache type that is embedded in the image. Images from this builder always include it.
const INLINE_CACHE_TYPE: &str = "inline";

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Implementation of the `Control` service, for the connection of one client.
pub struct ControlService(pub Arc<Service>, pub ContextOwner);

/// Rejects unsupported features.
fn reject_unsupported(request: &SolveRequest) -> Result<(), BuildkitError> {
    let has_graph =
        request.definition.as_ref().is_some_and(|definition| !definition.def.is_empty());
    if has_graph {
        return Err(BuildkitError::Unsupported("solving an LLB graph".to_owned()));
    }
    if request.source_policy.is_some() {
        return Err(BuildkitError::Unsupported("source policy".to_owned()));
    }
    if request.proxy_network {
        return Err(BuildkitError::Unsupported("proxy networking".to_owned()));
    }

    for name in &request.entitlements {
        if name.parse::<Entitlement>().is_err() {
            return Err(BuildkitError::Unsupported(format!("entitlement {name}")));
        }
    }
    for cache in request.cache.iter().flat_map(|cache| &cache.exports) {
        let is_optional = cache.attrs.get("ignore-error").is_some_and(|value| value == "true");
        if !is_optional && cache.r#type != INLINE_CACHE_TYPE {
            return Err(BuildkitError::Unsupported(format!("cache type {}", cache.r#type)));
        }
    }

    export::check(&request.exporters)
}

/// Moves the single exporter that clients before BuildKit 0.13 send to the list of exporters.
fn upgrade_exporter(request: &mut SolveRequest) {
    if request.exporters.is_empty() && !request.exporter_deprecated.is_empty() {
        let attrs = std::mem::take(&mut request.exporter_attrs_deprecated);
        request.exporters.push(Exporter { r#type: request.exporter_deprecated.clone(), attrs });
    }
}

impl ControlService {
    /// Returns the results of a job. The request either describes the build, or the client builds
    /// through the gateway.
    fn results<'a>(
        &'a self,
        job: &'a Job,
        request: SolveRequest,
    ) -> BoxFuture<'a, Result<Vec<BuildResult>, Status>> {
        // Boxed, because the caller uses `#[async_trait]` (ADR 104).
        Box::pin(async move {
            if !request.frontend.is_empty() {
                job.has_started.store(true, Ordering::SeqCst);
                let options = Options::parse(&request.frontend, request.frontend_attrs)?;
                let mut solve = Solve::new(&self.0, job, options, request.frontend_inputs);
                return solve.run().await.map_err(|error| error.to_status(&solve.dockerfile));
            }
            if request.definition.is_some() {
                // Only an empty graph gets here, and it has no result.
                return Ok(Vec::new());
            }
            match job.wait_returned().await {
                Some(returned) => returned.map_err(|error| from_rpc_status(&error)),
                None => Err(BuildkitError::Interrupted.into()),
            }
        })
    }
}

#[async_trait]
impl Control for ControlService {
    type PruneStream = ResponseStream<UsageRecord>;
    type StatusStream = ResponseStream<StatusResponse>;
    type SessionStream = ResponseStream<BytesMessage>;
    type ListenBuildHistoryStream = ResponseStream<BuildHistoryEvent>;

    /// Runs a build and exports its result.
    async fn solve(
        &self,
        mut request: Request<SolveRequest>,
    ) -> Result<Response<SolveResponse>, Status> {
        upgrade_exporter(request.get_mut());
        audit::set_image_names(
            &request,
            request.get_ref().exporters.iter().flat_map(export::image_names),
        );

        let request = request.into_inner();
        // Ignore unsupported entitlements here. `reject_unsupported` reports them after the job is
        // registered, so that the client's status request still finds the job.
        let granted = request.entitlements.iter().filter_map(|name| name.parse().ok()).collect();
        let mut job = Job::new(&request.r#ref, &request.session, granted);
        job.offers_policy = !request.source_policy_session.is_empty();
        let job = Arc::new(job);
        let _guard = self.0.start_job(&job)?;
        reject_unsupported(&request)?;

        let exporters = request.exporters.clone();
        let exporter_response = match self.results(&job, request).await?.as_slice() {
            [] => Default::default(),
            results => export::export(&self.0, &job, results, &exporters).await?,
        };

        // Terminate the job first, so that no step can start after `has_started` is read.
        job.finish();
        let mut response = Response::new(SolveResponse { exporter_response });
        if !job.has_started.load(Ordering::SeqCst) {
            response.extensions_mut().insert(audit::NoEffect);
        }
        Ok(response)
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<Self::StatusStream>, Status> {
        let id = request.into_inner().r#ref;
        let job = self.0.jobs.find(&id).await;
        let updates = job.and_then(|job| job.progress.subscribe());
        let updates = updates
            .ok_or_else(|| BuildkitError::NotFound(format!("status stream of build {id}")))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(updates).map(Ok))))
    }

    /// Opens a session tunneled through the control connection.
    async fn session(
        &self,
        request: Request<Streaming<BytesMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let info = SessionInfo::from_headers(&request.metadata().clone().into_headers());
        let info = info.ok_or_else(|| Status::invalid_argument("missing session ID"))?;

        let (local, remote) = tokio::io::duplex(SESSION_BUFFER_SIZE);
        let (reader, mut writer) = split(remote);
        let mut inbound = request.into_inner();
        let service = self.0.clone();
        let owner = self.1.clone();

        tokio::spawn(async move {
            let forward = async {
                while let Ok(Some(chunk)) = inbound.message().await {
                    if writer.write_all(&chunk.data).await.is_err() {
                        return;
                    }
                }
            };
            // Stop when either side closes.
            tokio::select! {
                () = forward => {}
                () = run_session(&service, info, owner, local) => {}
            }
        });

        let chunks = ReaderStream::with_capacity(reader, SESSION_BUFFER_SIZE).map(|chunk| {
            chunk.map(|data| BytesMessage { data: data.into() }).map_err(Status::from)
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn list_workers(
        &self,
        _: Request<ListWorkersRequest>,
    ) -> Result<Response<ListWorkersResponse>, Status> {
        Ok(Response::new(ListWorkersResponse { record: vec![worker::worker_record().await] }))
    }

    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        Ok(Response::new(InfoResponse { buildkit_version: Some(worker::version()) }))
    }

    async fn disk_usage(
        &self,
        request: Request<DiskUsageRequest>,
    ) -> Result<Response<DiskUsageResponse>, Status> {
        let record = usage::list(&self.0, &request.into_inner().filter).await?;
        Ok(Response::new(DiskUsageResponse { record }))
    }

    async fn prune(
        &self,
        request: Request<PruneRequest>,
    ) -> Result<Response<Self::PruneStream>, Status> {
        let removed = usage::prune(&self.0, &request.into_inner()).await?;
        let removed = removed.into_iter().map(Ok);
        Ok(Response::new(Box::pin(tokio_stream::iter(removed))))
    }

    async fn listen_build_history(
        &self,
        _: Request<BuildHistoryRequest>,
    ) -> Result<Response<Self::ListenBuildHistoryStream>, Status> {
        Err(BuildkitError::Unsupported("build history".to_owned()).into())
    }

    async fn update_build_history(
        &self,
        _: Request<UpdateBuildHistoryRequest>,
    ) -> Result<Response<UpdateBuildHistoryResponse>, Status> {
        Err(BuildkitError::Unsupported("build history".to_owned()).into())
    }
}
