//! Authentication tests over real connections: forged callers, removed nodes and root CA rotation.

use swarm_rpc::dispatcher_client::DispatcherClient;
use swarm_rpc::log_broker_client::LogBrokerClient;
use tonic::Code;
use tonic::metadata::MetadataValue;

use super::*;

/// Joins a worker with the join token and returns its credentials.
async fn join_worker(remote: &TestManager) -> Credentials {
    let get_cluster = async || remote.control_client().get_cluster(GetClusterRequest {}).await;
    let cluster = retry(get_cluster).await.into_inner().cluster.unwrap();
    let token_text = cluster.root_ca.unwrap().join_tokens.unwrap().worker;
    let token: JoinToken = token_text.parse().unwrap();
    let addr = remote.addr.to_string();
    let root = fetch_root(&addr, &token).await.unwrap();
    let channel = anonymous_channel(&addr, &root).await.unwrap();
    let (key, csr_der) = new_csr().unwrap();
    let version = swarm_api::cluster::version::binary().into();
    let request =
        IssueCertificateRequest { csr_der, token: token_text, version, ..Default::default() };
    let response =
        NodeCaClient::new(channel).issue_certificate(request).await.unwrap().into_inner();
    let identity = Identity::new(response.certificate_pem, key, response.root_ca_pem).unwrap();
    Credentials::new(identity)
}

fn channel(credentials: &Credentials, to: &TestManager) -> Channel {
    credentials.manager_channel(&to.addr.to_string()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_header_is_accepted_only_from_managers() {
    let first = bootstrap().await;
    let second = join(&first, &first.manager_token().await).await;
    let worker = join_worker(&first).await;
    let identity = first.credentials.identity();
    let forged_callers =
        ["local".to_owned(), format!("manager/{}/{}", identity.node_id, identity.cluster_id)];
    // Test both the leader and a follower.
    for host in [&first, &second] {
        for name in &forged_callers {
            let mut request = tonic::Request::new(ListNodesRequest::default());
            request.metadata_mut().insert("swarm-caller", MetadataValue::try_from(name).unwrap());
            let mut control = ControlClient::new(channel(&worker, host));
            let status = control.list_nodes(request).await.unwrap_err();
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
            assert_eq!(status.message(), "only managers can forward requests");
        }
        let mut control = ControlClient::new(channel(&worker, host));
        let status = control.list_nodes(ListNodesRequest::default()).await.unwrap_err();
        assert!(status.message().contains("is a worker"), "{status}");
    }
    // Raft RPCs are never forwarded, so the header has no effect.
    let mut request = tonic::Request::new(RaftEnvelope::default());
    request
        .metadata_mut()
        .insert("swarm-caller", MetadataValue::try_from(&forged_callers[1]).unwrap());
    let mut raft = swarm_rpc::raft_client::RaftClient::new(channel(&worker, &first));
    assert_eq!(raft.vote(request).await.unwrap_err().code(), Code::PermissionDenied);
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_node_closes_its_streams_on_all_managers() {
    let first = bootstrap().await;
    let second = join(&first, &first.manager_token().await).await;
    let worker = join_worker(&first).await;
    let mut streams = Vec::new();
    for host in [&first, &second] {
        let listen = async || {
            let request = ListenSubscriptionsRequest {};
            LogBrokerClient::new(channel(&worker, host)).listen_subscriptions(request).await
        };
        streams.push(retry(listen).await.into_inner());
    }
    let mut dispatcher = DispatcherClient::new(channel(&worker, &second));
    let mut session = dispatcher.session(SessionRequest::default()).await.unwrap().into_inner();
    session.message().await.unwrap().unwrap();
    let node = worker.identity().node_id.clone();
    let request = RemoveNodeRequest { node: node.clone(), force: true };
    first.control_client().remove_node(request).await.unwrap();
    for stream in &mut streams {
        let result =
            tokio::time::timeout(TIMEOUT, stream.message()).await.expect("stream should close");
        assert!(!matches!(result, Ok(Some(_))), "{result:?}");
    }
    let drain = async { while let Ok(Some(_)) = session.message().await {} };
    tokio::time::timeout(TIMEOUT, drain).await.expect("session should close");
    for host in [&first, &second] {
        let session = async || {
            let mut client = DispatcherClient::new(channel(&worker, host));
            match client.session(SessionRequest::default()).await {
                Err(status) if status.code() == Code::PermissionDenied => Ok(status),
                other => Err(format!("{:?}", other.map(|_| ()))),
            }
        };
        let status = retry(session).await;
        assert_eq!(status.message(), format!("node {node} was removed from the swarm"));
    }
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_accepts_both_roots_and_redacts_new_key() {
    let first = bootstrap().await;
    let old_worker = join_worker(&first).await;
    let response =
        first.control_client().rotate_root_ca(RotateRootCaRequest::default()).await.unwrap();
    let root_ca = response.into_inner().cluster.unwrap().root_ca.unwrap();
    let rotation = root_ca.rotation.unwrap();
    assert!(root_ca.key_pem.is_empty() && rotation.key_pem.is_empty());
    assert_ne!(rotation.digest, root_ca.digest);
    // This worker joins with the old token and is certified by the new root CA, while the manager
    // still has an old certificate.
    let new_worker = join_worker(&first).await;
    assert_eq!(new_worker.identity().issuer_digest(), rotation.digest);
    for credentials in [&old_worker, &new_worker] {
        let (_, csr_der) = new_csr().unwrap();
        let mut ca = NodeCaClient::new(channel(credentials, &first));
        let request = RenewCertificateRequest { csr_der };
        let renewed = ca.renew_certificate(request).await.unwrap().into_inner();
        assert_eq!(renewed.certificate_pem.matches("BEGIN CERTIFICATE").count(), 2);
        assert_eq!(renewed.root_ca_pem.matches("BEGIN CERTIFICATE").count(), 2);
    }
    let mut control = first.control_client();
    let without_key = RotateRootCaRequest { certificate_pem: "x".into(), ..Default::default() };
    let status = control.rotate_root_ca(without_key).await.unwrap_err();
    assert_eq!(status.message(), "a CA certificate requires the matching CA key");
    first.stop().await;
}
