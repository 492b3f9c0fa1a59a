//! The `moby.buildkit.v1.frontend.LLBBridge` service, through which a client controls a running
//! build.

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::BuildResult;
use futures::Stream;
use futures::future::BoxFuture;
use serde_json::json;
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::buildkit::error::BuildkitError;
use crate::buildkit::job::Job;
use crate::buildkit::options::Options;
use crate::buildkit::proto::frontend::llb_bridge_server::LlbBridge;
use crate::buildkit::proto::frontend::result::Result as ResultRef;
use crate::buildkit::proto::frontend::{
    EvaluateRequest, EvaluateResponse, ExecMessage, InputsRequest, InputsResponse,
    NewContainerRequest, NewContainerResponse, PingRequest, PongResponse, ReadDirRequest,
    ReadDirResponse, ReadFileRequest, ReadFileResponse, Ref, RefMap, ReleaseContainerRequest,
    ReleaseContainerResponse, ResolveImageConfigRequest, ResolveImageConfigResponse,
    ResolveSourceMetaRequest, ResolveSourceMetaResponse, Result as Outcome, ReturnRequest,
    ReturnResponse, SolveRequest, SolveResponse, StatFileRequest, StatFileResponse, WarnRequest,
    WarnResponse,
};
use crate::buildkit::service::Service;
use crate::buildkit::solve::Solve;
use crate::buildkit::{result_ref, worker};

/// Metadata key for the build ID.
const BUILD_ID_KEY: &str = "buildkit-controlapi-buildid";
/// Metadata key for the platforms of a multi-platform result.
const PLATFORMS_KEY: &str = "refs.platforms";

/// Implementation of the `LLBBridge` service.
pub struct GatewayService(pub Arc<Service>);

impl GatewayService {
    /// Returns the job that a request refers to.
    async fn find_job<T>(&self, request: &Request<T>) -> Result<Arc<Job>, Status> {
        let id = request
            .metadata()
            .get(BUILD_ID_KEY)
            .and_then(|id| id.to_str().ok())
            .unwrap_or_default();
        let job = self.0.jobs.find(id).await;
        job.ok_or_else(|| BuildkitError::NotFound(format!("build {id}")).into())
    }

    fn build<'a>(
        &'a self,
        job: &'a Job,
        request: SolveRequest,
    ) -> BoxFuture<'a, Result<SolveResponse, Status>> {
        // Boxed, because the caller uses `#[async_trait]` (ADR 104).
        Box::pin(async move {
            if request.definition.as_ref().is_some_and(|definition| !definition.def.is_empty()) {
                // buildx continues without a policy file if the message contains "not found" (see
                // `isFileNotFoundError` in its `build/policy_loader.go`). `Solve` looks for that
                // file itself, once it has fetched the context.
                let message =
                    "LLB solver not found: solving an LLB graph is not supported by this daemon";
                return Err(Status::unimplemented(message));
            }
            if !request.source_policies.is_empty() {
                return Err(BuildkitError::Unsupported("source policy".to_owned()).into());
            }

            let options = Options::parse(&request.frontend, request.frontend_opt)?;
            let mut solve = Solve::new(&self.0, job, options, request.frontend_inputs);
            let results = solve.run().await.map_err(|error| error.to_status(&solve.dockerfile))?;
            Ok(SolveResponse {
                result: Some(store_results(job, results)?),
                ..SolveResponse::default()
            })
        })
    }
}

/// Stores the results in the job and returns references to them.
fn store_results(job: &Job, results: Vec<BuildResult>) -> Result<Outcome, Status> {
    let mut refs = Vec::new();
    for result in results {
        let platform = result.platform();
        let id =
            job.add_result(result).ok_or_else(|| Status::resource_exhausted("too many results"))?;
        let def = Some(result_ref::encode(&job.id, &id));
        refs.push((platform, Ref { id, def }));
    }

    if refs.len() == 1 {
        let result = refs.pop().map(|(_, reference)| ResultRef::Ref(reference));
        return Ok(Outcome { result, ..Outcome::default() });
    }

    let platforms: Vec<_> = refs
        .iter()
        .map(|(platform, _)| json!({ "ID": platform.to_string(), "Platform": platform }))
        .collect();
    let platforms = json!({ "Platforms": platforms }).to_string().into_bytes();
    let refs =
        refs.into_iter().map(|(platform, reference)| (platform.to_string(), reference)).collect();
    Ok(Outcome {
        result: Some(ResultRef::Refs(RefMap { refs })),
        metadata: HashMap::from([(PLATFORMS_KEY.to_owned(), platforms)]),
        ..Outcome::default()
    })
}

/// Returns the IDs of the results that the client returned, sorted by platform.
fn result_ids(outcome: Option<Outcome>) -> Vec<String> {
    let ids = match outcome.and_then(|outcome| outcome.result) {
        None => Vec::new(),
        Some(ResultRef::Ref(reference)) => vec![reference.id],
        Some(ResultRef::RefDeprecated(id)) => vec![id],
        Some(ResultRef::Refs(map)) => {
            let map: BTreeMap<String, Ref> = map.refs.into_iter().collect();
            map.into_values().map(|reference| reference.id).collect()
        }
        Some(ResultRef::RefsDeprecated(map)) => {
            map.refs.into_iter().collect::<BTreeMap<_, _>>().into_values().collect()
        }
    };
    ids.into_iter().filter(|id| !id.is_empty()).collect()
}

fn find_result(job: &Job, id: &str) -> Result<BuildResult, BuildkitError> {
    job.result(id).ok_or_else(|| BuildkitError::NotFound(format!("result {id}")))
}

fn unsupported<T>(feature: &str) -> Result<Response<T>, Status> {
    Err(BuildkitError::Unsupported(feature.to_owned()).into())
}

#[async_trait]
impl LlbBridge for GatewayService {
    type ExecProcessStream = Pin<Box<dyn Stream<Item = Result<ExecMessage, Status>> + Send>>;

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PongResponse>, Status> {
        self.find_job(&request).await?;
        let [frontend_api_caps, llb_caps] = worker::capabilities();
        let workers = vec![worker::worker_record().await];
        Ok(Response::new(PongResponse { frontend_api_caps, llb_caps, workers }))
    }

    async fn solve(
        &self,
        request: Request<SolveRequest>,
    ) -> Result<Response<SolveResponse>, Status> {
        let job = self.find_job(&request).await?;
        job.has_started.store(true, Ordering::SeqCst);
        self.build(&job, request.into_inner()).await.map(Response::new)
    }

    async fn r#return(
        &self,
        request: Request<ReturnRequest>,
    ) -> Result<Response<ReturnResponse>, Status> {
        let job = self.find_job(&request).await?;
        let ReturnRequest { result, error } = request.into_inner();

        if let Some(error) = error {
            job.set_returned(Err(error));
        } else {
            let ids = result_ids(result);
            let results = ids.iter().map(|id| find_result(&job, id)).collect::<Result<_, _>>()?;
            job.set_returned(Ok(results));
        }
        Ok(Response::new(ReturnResponse {}))
    }

    /// Results are built eagerly, so this only checks that the reference exists.
    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<EvaluateResponse>, Status> {
        let job = self.find_job(&request).await?;
        find_result(&job, &request.into_inner().r#ref)?;
        Ok(Response::new(EvaluateResponse {}))
    }

    /// Ignores the warning, because the client displays its own warnings.
    async fn warn(&self, _: Request<WarnRequest>) -> Result<Response<WarnResponse>, Status> {
        Ok(Response::new(WarnResponse {}))
    }

    async fn resolve_image_config(
        &self,
        _: Request<ResolveImageConfigRequest>,
    ) -> Result<Response<ResolveImageConfigResponse>, Status> {
        unsupported("resolving image configs")
    }

    async fn resolve_source_meta(
        &self,
        _: Request<ResolveSourceMetaRequest>,
    ) -> Result<Response<ResolveSourceMetaResponse>, Status> {
        unsupported("resolving source metadata")
    }

    async fn inputs(&self, _: Request<InputsRequest>) -> Result<Response<InputsResponse>, Status> {
        unsupported("listing inputs")
    }

    async fn read_file(
        &self,
        _: Request<ReadFileRequest>,
    ) -> Result<Response<ReadFileResponse>, Status> {
        unsupported("reading files from a result")
    }

    async fn read_dir(
        &self,
        _: Request<ReadDirRequest>,
    ) -> Result<Response<ReadDirResponse>, Status> {
        unsupported("reading files from a result")
    }

    async fn stat_file(
        &self,
        _: Request<StatFileRequest>,
    ) -> Result<Response<StatFileResponse>, Status> {
        unsupported("reading files from a result")
    }

    async fn new_container(
        &self,
        _: Request<NewContainerRequest>,
    ) -> Result<Response<NewContainerResponse>, Status> {
        unsupported("the gateway container API")
    }

    async fn release_container(
        &self,
        _: Request<ReleaseContainerRequest>,
    ) -> Result<Response<ReleaseContainerResponse>, Status> {
        unsupported("the gateway container API")
    }

    async fn exec_process(
        &self,
        _: Request<Streaming<ExecMessage>>,
    ) -> Result<Response<Self::ExecProcessStream>, Status> {
        unsupported("the gateway container API")
    }

    async fn read_file_container(
        &self,
        _: Request<ReadFileRequest>,
    ) -> Result<Response<ReadFileResponse>, Status> {
        unsupported("the gateway container API")
    }

    async fn read_dir_container(
        &self,
        _: Request<ReadDirRequest>,
    ) -> Result<Response<ReadDirResponse>, Status> {
        unsupported("the gateway container API")
    }

    async fn stat_file_container(
        &self,
        _: Request<StatFileRequest>,
    ) -> Result<Response<StatFileResponse>, Status> {
        unsupported("the gateway container API")
    }
}
