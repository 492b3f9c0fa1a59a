//! Calls a generated server in memory.

use std::sync::Arc;

use prost::Message;
use swarm_api::cluster::version::MinorVersion;
use tonic::client::Grpc;
use tonic::{Code, Request, Response, Status};

use crate::manager_discovery_client::ManagerDiscoveryClient;
use crate::manager_discovery_server::{ManagerDiscovery, ManagerDiscoveryServer};
use crate::{AnnounceRequest, AnnounceResponse};

/// Returns the address and the `trace` header of the request.
struct Echo;

impl ManagerDiscovery for Echo {
    async fn announce(
        &self,
        request: Request<AnnounceRequest>,
    ) -> Result<Response<AnnounceResponse>, Status> {
        let trace = request.metadata().get("trace").ok_or(Status::not_found("no trace"))?.clone();
        let addr = request.into_inner().addr;

        let mut response = Response::new(AnnounceResponse { addr, ..Default::default() });
        response.metadata_mut().insert("trace", trace);
        Ok(response)
    }

    async fn check_address(
        &self,
        _: Request<crate::CheckAddressRequest>,
    ) -> Result<Response<crate::CheckAddressResponse>, Status> {
        Err(Status::unimplemented("not used by these tests"))
    }
}

fn server() -> ManagerDiscoveryServer<Echo> {
    ManagerDiscoveryServer::new(Echo)
}

fn request(addr: &str) -> Request<AnnounceRequest> {
    let mut request = Request::new(AnnounceRequest { addr: addr.into() });
    request.metadata_mut().insert("trace", "1".parse().unwrap());
    request
}

async fn error_code(path: &'static str, message: impl Message + 'static) -> Code {
    let mut grpc = Grpc::new(server());
    let call = super::client::unary::<AnnounceResponse>(&mut grpc, path, Request::new(message));
    call.await.unwrap_err().code()
}

#[tokio::test]
async fn passes_messages_and_metadata() {
    // The first message has no bytes at all.
    for addr in ["", "m1:2377"] {
        let response = ManagerDiscoveryClient::new(server()).announce(request(addr)).await.unwrap();

        assert_eq!(response.get_ref().addr, addr);
        assert_eq!(response.metadata().get("trace").unwrap(), "1");
    }
}

#[tokio::test]
async fn enforces_size_limits() {
    let clients = [
        ManagerDiscoveryClient::new(server().max_decoding_message_size(8)),
        ManagerDiscoveryClient::new(server().max_encoding_message_size(8)),
        ManagerDiscoveryClient::new(server()).max_decoding_message_size(8),
        ManagerDiscoveryClient::new(server()).max_encoding_message_size(8),
    ];

    for mut client in clients {
        client.announce(request("short")).await.unwrap();
        let status = client.announce(request("far too long")).await.unwrap_err();
        assert_eq!(status.code(), Code::OutOfRange);
    }
}

#[tokio::test]
async fn reports_errors_as_statuses() {
    let path = "/swarm.v1.ManagerDiscovery/Announce";
    assert_eq!(error_code(path, ()).await, Code::NotFound);

    // The first field is a number instead of a string.
    assert_eq!(error_code(path, 7_u64).await, Code::Internal);

    assert_eq!(error_code("/swarm.v1.ManagerDiscovery/Other", ()).await, Code::Unimplemented);
}

/// Returns the status with which a method for clients rejects `message` from the version `caller`.
async fn rejection(caller: MinorVersion, message: &str) -> Option<Status> {
    let framed = format!("\0\0\0\0{}{message}", char::from(message.len() as u8));
    let request = http::Request::post("/swarm.v1.Services/CreateService")
        .header(crate::version_skew::HEADER, caller.to_string())
        .body(tonic::body::Body::new(framed))
        .unwrap();

    let limits = super::server::Limits::default();
    let method: fn(_, _) -> _ = accept;
    let call = super::server::unary(limits, request, Arc::new(Echo), method);
    Status::from_header_map(call.await.unwrap().headers())
}

fn accept(
    _: Arc<Echo>,
    _: Request<AnnounceRequest>,
) -> tonic::codegen::BoxFuture<Response<AnnounceResponse>, Status> {
    Box::pin(async { Ok(Response::new(AnnounceResponse::default())) })
}

#[tokio::test]
async fn rejects_unknown_fields_of_a_newer_client() {
    // Field 1 with the text `a`, and then field 15 with the number 1.
    let known = "\x0a\x01a";
    let extended = "\x0a\x01a\x78\x01";
    let newer = MinorVersion::of_binary().next();

    assert!(rejection(newer, known).await.is_none());
    let status = rejection(newer, extended).await.unwrap();
    assert!(status.message().contains("does not support"), "{status}");
    let status = rejection(newer.next(), known).await.unwrap();
    assert!(status.message().contains("only one minor version"), "{status}");
}
