//! Fake daemon that serves the gRPC calls of the web UI.
#![allow(clippy::expect_used, reason = "the example may panic on errors")]

use std::convert::Infallible;
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::{HeaderMap, Request, Response};
use prost::Message;
use swarm_rpc::prelude::*;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::fake_cluster::FakeCluster;

type CallFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// Returns a gRPC service backed by `cluster`.
pub fn service(
    cluster: FakeCluster,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = CallFuture>
+ Clone
+ Send
+ 'static {
    tower::service_fn(move |request: Request<Body>| -> CallFuture {
        let cluster = cluster.clone();
        Box::pin(async move {
            let path = request.uri().path().trim_start_matches("/swarm.v1.").to_owned();
            let body = request.into_body().collect().await.map(|body| body.to_bytes());
            let body = body.unwrap_or_default();
            Ok(handle(&cluster, &path, body.get(5..).unwrap_or_default()))
        })
    })
}

fn handle(cluster: &FakeCluster, path: &str, body: &[u8]) -> Response<Body> {
    let state = cluster.state();
    match path {
        "Clusters/GetCluster" => {
            unary(GetClusterResponse { cluster: Some(state.cluster.clone()), caller: None })
        }
        "Nodes/ListNodes" => unary(ListNodesResponse { nodes: state.nodes.clone(), page: None }),
        "Networks/ListNetworks" => unary(ListNetworksResponse::default()),
        "Volumes/ListVolumes" => unary(ListVolumesResponse::default()),
        "Tasks/ListTasks" => unary(ListTasksResponse { tasks: state.tasks.clone(), page: None }),
        "Services/ListServices" => unary(ListServicesResponse {
            services: state.services.clone(),
            statuses: state.statuses(),
            ..ListServicesResponse::default()
        }),
        "Services/GetService" => {
            let reference = decode::<GetServiceRequest>(body).service;
            let service =
                state.services.iter().find(|s| s.id == reference || s.spec_name() == reference);
            match service {
                Some(service) => unary(GetServiceResponse {
                    service: Some(service.clone()),
                    ..Default::default()
                }),
                None => Status::not_found(format!("service {reference} not found")).into_http(),
            }
        }
        "Services/UpdateService" => {
            let request = decode::<UpdateServiceRequest>(body);
            drop(state);
            cluster.update_service(request);
            unary(UpdateServiceResponse::default())
        }
        "Usage/GetUsage" => unary(state.usage()),
        "History/GetUsageHistory" => {
            unary(state.usage_history(decode::<GetUsageHistoryRequest>(body).ids))
        }
        "History/ListEvents" => unary(swarm_rpc::ListEventsResponse::default()),
        "History/ListFailures" => unary(swarm_rpc::ListFailuresResponse::default()),
        "Audit/ListAuditEvents" => {
            unary(ListAuditEventsResponse { events: state.audit_events(), ..Default::default() })
        }
        "Problems/ListProblems" => unary(swarm_rpc::ListProblemsResponse::default()),
        "Stacks/ListStacks" => unary(swarm_rpc::ListStacksResponse::default()),
        "Migrations/GetMigrationStatus" => unary(swarm_rpc::GetMigrationStatusResponse::default()),
        "Watch/Watch" => streaming(cluster.watch()),
        "Logs/SubscribeLogs" => {
            drop(state);
            streaming(cluster.logs())
        }
        _ => Status::permission_denied(format!("{path} is not available in this example"))
            .into_http(),
    }
}

fn decode<M: Message + Default>(body: &[u8]) -> M {
    M::decode(body).expect("request should be a valid message")
}

/// Encodes a message with the gRPC length prefix.
fn encode_frame(message: &impl Message) -> Frame<Bytes> {
    let payload = message.encode_to_vec();
    let length =
        u32::try_from(payload.len()).expect("message length should fit in u32").to_be_bytes();
    Frame::data([&[0], &length[..], &payload].concat().into())
}

fn unary(message: impl Message) -> Response<Body> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", hyper::header::HeaderValue::from_static("0"));
    respond(stream::iter([encode_frame(&message), Frame::trailers(trailers)]))
}

fn streaming<M: Message>(messages: impl Stream<Item = M> + Send + 'static) -> Response<Body> {
    respond(messages.map(|message| encode_frame(&message)))
}

fn respond(frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Response<Body> {
    let body = Body::new(StreamBody::new(frames.map(Ok::<_, Status>)));
    let response = Response::builder().header("content-type", "application/grpc");
    response.body(body).expect("response should be valid")
}
