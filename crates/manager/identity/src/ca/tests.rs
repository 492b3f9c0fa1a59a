use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_ca::{Caller, Identity, Root, new_csr};
use swarm_raft_store::StoreError;

use super::node_ca_server::NodeCa as _;
use super::*;

struct Swarm {
    ca: NodeCa,
    store: Store,
    worker_token: String,
    manager_token: String,
}

async fn swarm() -> Swarm {
    let store = Store::standalone();
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let token = || JoinToken::generate(&root, &mut rand::rng()).to_string();
    let (worker_token, manager_token) = (token(), token());
    let root_ca = RootCa {
        certificate_pem: root.certificate_pem().into(),
        key_pem: root.key_pem().unwrap().into(),
        join_tokens: Some(JoinTokens {
            worker: worker_token.clone(),
            manager: manager_token.clone(),
        }),
        digest: root.digest(),
        ..RootCa::default()
    };
    let annotations = Annotations { name: "default".into(), ..Annotations::default() };
    let spec = ClusterSpec { annotations: Some(annotations), ..ClusterSpec::default() };
    let cluster = Cluster {
        id: "c1".into(),
        spec: Some(spec),
        root_ca: Some(root_ca),
        data_path_port: 4790,
        ..Cluster::default()
    };
    let result = store.transact(UnixTime::EPOCH, |tx| tx.create(cluster.clone())).await;
    result.unwrap();
    let ca = NodeCa::new(store.clone(), Clock::system());
    Swarm { ca, store, worker_token, manager_token }
}

impl Swarm {
    async fn join(&self, csr: &[u8], token: &str) -> Result<IssueCertificateResponse, Status> {
        let request = IssueCertificateRequest {
            csr_der: csr.to_vec(),
            token: token.into(),
            hostname: "host".into(),
            ..IssueCertificateRequest::default()
        };
        Ok(self.ca.issue_certificate(Request::new(request)).await?.into_inner())
    }
}

fn csr() -> Vec<u8> {
    new_csr().unwrap().1
}

#[tokio::test]
async fn join_returns_token_role_and_data_path_port() {
    let swarm = swarm().await;
    let worker = swarm.join(&csr(), &swarm.worker_token).await.unwrap();
    let manager = swarm.join(&csr(), &swarm.manager_token).await.unwrap();
    assert_eq!((worker.role(), manager.role()), (NodeRole::Worker, NodeRole::Manager));
    assert!(worker.certificate_pem.starts_with("-----BEGIN CERTIFICATE"));
    assert_eq!((worker.data_path_port, manager.data_path_port), (4790, 4790));
    assert_eq!(swarm.store.view().count::<Node>(), 2);
}

#[tokio::test]
async fn retried_join_yields_same_node() {
    let swarm = swarm().await;
    let csr = csr();
    let first = swarm.join(&csr, &swarm.worker_token).await.unwrap();
    let second = swarm.join(&csr, &swarm.worker_token).await.unwrap();
    assert_eq!(first.node_id, second.node_id);
    assert_eq!(swarm.store.view().count::<Node>(), 1);
}

/// Registers a temporary worker token that expires at `expires_at`.
async fn temporary(swarm: &Swarm, expires_at: SystemTime, single_use: bool) -> String {
    let token = JoinToken::random(&"1".repeat(50));
    let record = TemporaryJoinToken {
        digest: token.digest(),
        role: NodeRole::Worker.into(),
        expires_at: Some(swarm_api::time::timestamp(expires_at)),
        single_use,
        ..TemporaryJoinToken::default()
    };
    let commit = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        cluster.root_ca.as_mut().unwrap().temporary_tokens.push(record.clone());
        tx.update(cluster)
    });
    commit.await.map_err(|e: StoreError| e).unwrap();
    token.to_string()
}

#[tokio::test]
async fn single_use_token_admits_one_node_and_its_retries() {
    let swarm = swarm().await;
    let token = temporary(&swarm, SystemTime::now() + Duration::from_secs(600), true).await;
    let (a, b) = (csr(), csr());
    let (first, second) = tokio::join!(swarm.join(&a, &token), swarm.join(&b, &token));
    assert_ne!(first.is_ok(), second.is_ok());
    let (admitted, rejected) = if first.is_ok() { (a, b) } else { (b, a) };
    assert_eq!(swarm.join(&admitted, &token).await.unwrap().role(), NodeRole::Worker);
    assert!(swarm.join(&rejected, &token).await.is_err());
    assert_eq!(swarm.store.view().count::<Node>(), 1);
}

#[tokio::test]
async fn temporary_token_admits_nodes_until_it_expires() {
    let swarm = swarm().await;
    let valid = temporary(&swarm, SystemTime::now() + Duration::from_secs(600), false).await;
    let expired = temporary(&swarm, SystemTime::now() - Duration::from_secs(1), false).await;
    assert!(swarm.join(&csr(), &valid).await.is_ok() && swarm.join(&csr(), &valid).await.is_ok());
    let status = swarm.join(&csr(), &expired).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
}

#[tokio::test]
async fn backward_step_revives_no_token() {
    const HOUR: Duration = Duration::from_secs(3600);
    let mut swarm = swarm().await;
    let expired = temporary(&swarm, SystemTime::now() - HOUR, false).await;
    let valid = temporary(&swarm, SystemTime::now() + HOUR, false).await;

    let clock = Clock::with_steps(|| SystemTime::now() - 2 * HOUR);
    clock.resume(Clock::system().checkpoint());
    swarm.ca = NodeCa::new(swarm.store.clone(), clock);

    swarm.join(&csr(), &expired).await.unwrap_err();
    swarm.join(&csr(), &valid).await.unwrap();
}

#[tokio::test]
async fn invalid_token_creates_no_node() {
    let swarm = swarm().await;
    let foreign_root = Root::generate("c2", SystemTime::now()).unwrap();
    let foreign_token = JoinToken::generate(&foreign_root, &mut rand::rng()).to_string();
    for token in ["", "SWMTKN-1-x-y", &foreign_token] {
        let status = swarm.join(&csr(), token).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::PermissionDenied);
    }
    assert_eq!(swarm.store.view().count::<Node>(), 0);
}

#[tokio::test]
async fn renewal_uses_current_role_and_requires_membership() {
    let swarm = swarm().await;
    let node = swarm.join(&csr(), &swarm.worker_token).await.unwrap();
    let promoted = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut node = tx.view().get::<Node>(Id::new(&node.node_id)).cloned().unwrap();
        node.set_role(NodeRole::Manager);
        tx.update(node)
    });
    promoted.await.map_err(|e: StoreError| e).unwrap();
    let renew = |node_id: &str| {
        let mut request = Request::new(RenewCertificateRequest { csr_der: csr() });
        request.extensions_mut().insert(Caller::Node {
            node_id: node_id.into(),
            role: NodeRole::Worker,
            cluster_id: "c1".into(),
        });
        swarm.ca.renew_certificate(request)
    };
    let renewed = renew(&node.node_id).await.unwrap().into_inner();
    assert_eq!(renewed.role(), NodeRole::Manager);
    let status = renew("stranger").await.unwrap_err();
    assert!(status.message().contains("not part of this swarm"), "{status}");
}

#[tokio::test]
async fn rate_limits_invalid_tokens_only() {
    let swarm = swarm().await;
    let mut codes = Vec::new();
    for _ in 0..40 {
        codes.push(swarm.join(&csr(), "SWMTKN-1-x-y").await.unwrap_err().code());
    }
    assert_eq!(codes[0], tonic::Code::PermissionDenied);
    assert_eq!(codes[39], tonic::Code::ResourceExhausted);
    swarm.join(&csr(), &swarm.worker_token).await.unwrap();
}

#[tokio::test]
async fn old_tokens_use_new_root_during_rotation() {
    let swarm = swarm().await;
    let now = SystemTime::now();
    let new_root = Root::generate("c1", now).unwrap();
    let rotation = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        crate::root_rotation::start(&mut cluster, &new_root, now)?;
        Ok::<_, ApiError>(tx.update(cluster)?)
    });
    rotation.await.unwrap();
    let (key, csr) = new_csr().unwrap();
    let response = swarm.join(&csr, &swarm.worker_token).await.unwrap();
    let identity = Identity::new(response.certificate_pem, key, response.root_ca_pem).unwrap();
    assert_eq!(identity.issuer_digest(), new_root.digest());
    let trusted = identity.tls_info().trust_roots;
    assert_eq!(trusted.len(), 2);
    assert!(swarm.worker_token.contains(&trusted[0]), "token should pin the first root CA");
    // The certificate is also valid for a peer that trusts only the old root CA.
    let old = Root::from_pem_bundle(&identity.root_pem).unwrap().remove(0);
    let old_root_only = identity.with_roots(old.certificate_pem()).unwrap();
    assert!(identity.validate_renewal(old_root_only).is_ok());
}

#[tokio::test]
async fn recovery_requires_latest_certificate() {
    let swarm = swarm().await;
    let node_id = swarm.join(&csr(), &swarm.worker_token).await.unwrap().node_id;
    let root = swarm.store.view().cluster().unwrap().root_ca.clone().unwrap();
    let root = Root::from_pem(&root.certificate_pem, Some(&root.key_pem)).unwrap();
    let hour = Duration::from_secs(3600);
    // `old` is a certificate from a backup; `new` is the last one that the node reported.
    let [old, new] = [200, 100].map(|days| {
        let issued_at = SystemTime::now() - hour * 24 * days;
        let (key, csr) = new_csr().unwrap();
        let pem =
            root.issue_node_cert(&csr, &node_id, NodeRole::Worker, "c1", hour, issued_at).unwrap();
        Identity::new(pem, key, root.certificate_pem().into()).unwrap()
    });
    let update = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut node = tx.view().get::<Node>(Id::new(&node_id)).cloned().unwrap();
        node.description.get_or_insert_default().tls = Some(new.tls_info());
        tx.update(node)
    });
    update.await.map_err(|e: StoreError| e).unwrap();
    let recover = |identity: &Identity| {
        let csr_der = csr();
        let request = RecoverCertificateRequest {
            certificate_pem: identity.certificate_pem.clone(),
            signature: swarm_ca::prove_recovery(identity, &csr_der).unwrap(),
            csr_der,
        };
        swarm.ca.recover(&request)
    };
    assert_eq!(recover(&new).unwrap().role(), NodeRole::Worker);
    let error = recover(&old).unwrap_err().to_string();
    assert!(error.contains("was issued a newer certificate"), "{error}");
}

#[tokio::test]
async fn certificate_from_a_clock_that_is_behind_outlasts_its_correction() {
    let swarm = swarm().await;
    let (key, csr_der) = new_csr().unwrap();
    let joined = swarm.join(&csr_der, &swarm.worker_token).await.unwrap();
    let identity = Identity::new(joined.certificate_pem, key, joined.root_ca_pem).unwrap();

    let time = std::sync::Arc::new(Mutex::new(SystemTime::now()));
    let source = time.clone();
    let ca = NodeCa::new(swarm.store.clone(), Clock::with_steps(move || *source.lock()));
    *time.lock() -= DEFAULT_CERT_VALIDITY * 2;

    let (key, csr_der) = new_csr().unwrap();
    let request = RecoverCertificateRequest {
        certificate_pem: identity.certificate_pem.clone(),
        signature: swarm_ca::prove_recovery(&identity, &csr_der).unwrap(),
        csr_der,
    };
    let issued = ca.recover(&request).unwrap();
    let renewed = Identity::new(issued.certificate_pem, key, issued.root_ca_pem).unwrap();
    assert!(renewed.not_before < *time.lock() && renewed.not_after > SystemTime::now());
}

#[tokio::test]
async fn node_certificates_are_valid_before_and_after_a_step() {
    const DAY: Duration = Duration::from_secs(24 * 3600);

    let now = SystemTime::now();
    for stepped in [now + DAY * 70, now + DAY * 400, now - DAY * 70, now - DAY * 400] {
        let mut swarm = swarm().await;
        let time = std::sync::Arc::new(Mutex::new(now));
        let source = time.clone();
        swarm.ca = NodeCa::new(swarm.store.clone(), Clock::with_steps(move || *source.lock()));
        *time.lock() = stepped;

        let (key, csr_der) = new_csr().unwrap();
        let joined = swarm.join(&csr_der, &swarm.worker_token).await.unwrap();
        let parse = |pem: &str| {
            Identity::new(pem.to_owned(), key.clone(), joined.root_ca_pem.clone()).unwrap()
        };
        let renewed = swarm.ca.renew(Id::new(&joined.node_id), &csr_der).unwrap();
        let request = RecoverCertificateRequest {
            certificate_pem: joined.certificate_pem.clone(),
            signature: swarm_ca::prove_recovery(&parse(&joined.certificate_pem), &csr_der).unwrap(),
            csr_der,
        };
        let recovered = swarm.ca.recover(&request).unwrap();

        for pem in [&joined.certificate_pem, &renewed.certificate_pem, &recovered.certificate_pem] {
            let identity = parse(pem);
            assert!(identity.not_before < now.min(stepped), "{stepped:?}");
            assert!(identity.not_after > now.max(stepped) + DAY * 89, "{stepped:?}");
        }
    }
}

#[tokio::test]
async fn rate_limits_new_nodes() {
    let swarm = swarm().await;
    let existing_csr = csr();
    swarm.join(&existing_csr, &swarm.worker_token).await.unwrap();
    // Exhaust the limit at a future time, so that the test does not depend on its own duration.
    let later = SystemTime::now() + Duration::from_secs(3600);
    while swarm.ca.check_join_limits(later).is_ok() {}
    let status = swarm.join(&csr(), &swarm.worker_token).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    assert!(status.message().contains("too many nodes have joined recently"), "{status}");
    swarm
        .join(&existing_csr, &swarm.worker_token)
        .await
        .expect("retried join should not count against the limit");
}

#[tokio::test]
async fn worker_api_certificate_contains_only_verified_names() {
    let swarm = swarm().await;
    let manager = swarm.join(&csr(), &swarm.manager_token).await.unwrap().node_id;
    let worker = swarm.join(&csr(), &swarm.worker_token).await.unwrap().node_id;
    let set_description = async |id: &str, join_hostname: &str, hostname: &str, address: &str| {
        let updated = swarm.store.transact(UnixTime::EPOCH, |tx| {
            let mut node = tx.view().get::<Node>(Id::new(id)).cloned().unwrap();
            (node.join_hostname, node.status) = (join_hostname.into(), None);
            node.description = Some(NodeDescription {
                hostname: hostname.into(),
                data_path_addr: address.into(),
                certificate_names: vec!["UI.example.com".into()],
                ..NodeDescription::default()
            });
            tx.update(node)
        });
        updated.await.unwrap();
    };
    let names =
        "w1 m1 swarm.example.com ui.example.com 192.0.2.1 192.0.2.2 192.0.2.9 localhost *.x";
    let issued_names = async |node_id: &str, remote: &str| {
        let names = names.split(' ').map(str::to_owned).collect();
        let mut request = Request::new(IssueApiCertificateRequest { csr_der: csr(), names });
        let (node_id, cluster_id) = (node_id.to_owned(), "c1".to_owned());
        request.extensions_mut().insert(Caller::Node {
            node_id,
            role: NodeRole::Worker,
            cluster_id,
        });
        let remote_addr = Some(format!("{remote}:40000").parse().unwrap());
        let connection = tonic::transport::server::TcpConnectInfo { local_addr: None, remote_addr };
        request.extensions_mut().insert(connection);
        swarm.ca.issue_api_certificate(request).await.unwrap().into_inner().names.join(" ")
    };
    set_description(&manager, "m1", "m1", "192.0.2.1").await;
    set_description(&worker, "w1", "w1", "192.0.2.2").await;
    assert_eq!(issued_names(&worker, "192.0.2.2").await, "w1 192.0.2.2 localhost");
    set_description(&worker, "w1", "swarm.example.com", "192.0.2.9").await;
    assert_eq!(issued_names(&worker, "192.0.2.2").await, "192.0.2.2 localhost");
    // The worker joined under a manager's public name and shares the manager's NAT address.
    set_description(&worker, "ui.example.com", "ui.example.com", "192.0.2.2").await;
    assert_eq!(issued_names(&worker, "192.0.2.1").await, "localhost");
    assert_eq!(issued_names(&manager, "192.0.2.1").await, names.trim_end_matches(" *.x"));
}

#[tokio::test]
async fn only_node_that_never_registered_can_cancel_its_join() {
    let swarm = swarm().await;
    let cancel = |node_id: String| {
        let mut request = Request::new(CancelJoinRequest { node_id: node_id.clone() });
        let caller = Caller::Node { node_id, role: NodeRole::Worker, cluster_id: "c1".into() };
        request.extensions_mut().insert(caller);
        swarm.ca.cancel_join(request)
    };

    let failed = swarm.join(&csr(), &swarm.worker_token).await.unwrap().node_id;
    cancel(failed.clone()).await.unwrap();
    assert_eq!(swarm.store.view().count::<Node>(), 0);
    assert!(is_removed(&swarm.store.view(), Id::new(&failed)));

    let joined = swarm.join(&csr(), &swarm.worker_token).await.unwrap().node_id;
    let mut node = swarm.store.view().get::<Node>(Id::new(&joined)).cloned().unwrap();
    assert!(!node.status.as_ref().unwrap().hostname_conflict);
    // It has registered with an empty description, and is down now.
    let status = node.status.as_mut().unwrap();
    status.addr = "192.0.2.2".into();
    status.set_state(NodeState::NodeDown);
    swarm.store.transact(UnixTime::EPOCH, |tx| tx.update(node.clone())).await.unwrap();

    let error = cancel(joined).await.unwrap_err();
    assert!(error.message().ends_with("has already joined"), "{error}");
}

#[tokio::test]
async fn hostname_of_removed_node_stays_reserved_while_a_constraint_selects_it() {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    let swarm = swarm().await;
    let node = |join_hostname: &str, hostname: &str| {
        let mut node = new_node(Id::new(join_hostname), join_hostname, NodeSpec::default());
        node.description.as_mut().unwrap().hostname = hostname.into();
        node
    };
    let is_claimable = |hostname: &str| {
        let mut renamed = node("w2", hostname);
        hostname::claim(&swarm.store.view(), &node("w2", "w2"), &mut renamed, None);
        !renamed.has_hostname_conflict()
    };

    let removals = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        let policy = cluster.stack_policies.entry("shop".into()).or_default();
        policy.constraints = vec!["node.hostname==DB1".into()];
        tx.update(cluster)?;

        revoke_certificate(tx, &node("db1", "retired"), SystemTime::UNIX_EPOCH)?;
        revoke_certificate(tx, &node("web1", "web1"), SystemTime::UNIX_EPOCH)?;
        revoke_certificate(tx, &node("web2", "web2"), SystemTime::UNIX_EPOCH + YEAR)
    });
    removals.await.unwrap();

    assert_eq!(["db1", "web1", "web2"].map(is_claimable), [false, true, false]);
}

#[tokio::test]
async fn former_manager_stays_revoked_when_the_clock_is_ahead() {
    const DECADE: Duration = Duration::from_secs(3650 * 24 * 3600);
    let swarm = swarm().await;
    let node = |id: &str| new_node(Id::new(id), id, NodeSpec::default());

    let removals = swarm.store.transact(UnixTime::EPOCH, |tx| {
        let mut manager = node("m2");
        manager.was_manager = true;

        revoke_certificate(tx, &manager, SystemTime::UNIX_EPOCH)?;
        revoke_certificate(tx, &node("w1"), SystemTime::UNIX_EPOCH)?;
        revoke_certificate(tx, &node("w2"), SystemTime::UNIX_EPOCH + DECADE)
    });
    removals.await.unwrap();

    let view = swarm.store.view();
    let is_revoked = |id: &str| swarm_access::authorize::is_removed(&view, Id::new(id));
    assert_eq!(["m2", "w1"].map(is_revoked), [true, false]);
}
