//! API client management.

use swarm_api::time::to_proto;
use swarm_ca::{Root, new_csr, pem_digest};

use super::*;

async fn context_with_root() -> ControlContext {
    let context = test_context().await;
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let root_ca = RootCa {
        certificate_pem: root.certificate_pem().into(),
        key_pem: root.key_pem().unwrap().into(),
        digest: root.digest(),
        ..RootCa::default()
    };
    change_cluster(&context, |cluster| cluster.root_ca = Some(root_ca.clone())).await;
    context
}

async fn change_cluster(context: &ControlContext, change: impl Fn(&mut Cluster) + Send + Sync) {
    let commit = context.write(|tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        change(&mut cluster);
        Ok(tx.update(cluster)?)
    });
    commit.await.unwrap();
}

fn create_request(name: &str) -> CreateApiClientRequest {
    CreateApiClientRequest {
        name: name.into(),
        role: ClientRole::Admin.into(),
        validity: Some(to_proto(Duration::from_secs(60))),
        csr_der: new_csr().unwrap().1,
        ..CreateApiClientRequest::default()
    }
}

fn stored_clients(context: &ControlContext) -> Vec<ApiClient> {
    context.store.view().clients().cloned().collect()
}

#[tokio::test]
async fn stores_certificate_digest_until_client_removal() {
    let context = context_with_root().await;
    let created = api_client::create(&context, create_request("ci")).await.unwrap();
    let digest = pem_digest(&created.certificate_pem).unwrap();
    let clients = stored_clients(&context);
    assert_eq!((clients.len(), &clients[0].digest), (1, &digest));
    assert_eq!(clients[0].root_ca_digest, pem_digest(&created.root_ca_pem).unwrap());
    let duplicate = api_client::create(&context, create_request("ci")).await.unwrap_err();
    assert!(matches!(duplicate, ApiError::AlreadyExists(_)), "{duplicate}");
    let removal = RemoveApiClientRequest { client: "ci".into() };
    api_client::remove(&context, removal.clone()).await.unwrap();
    assert!(stored_clients(&context).is_empty());
    let missing = api_client::remove(&context, removal).await.unwrap_err();
    assert_eq!(missing.to_string(), "client ci not found");
}

#[tokio::test]
async fn retried_create_reissues_valid_certificate() {
    let context = context_with_root().await;
    let (request, mut created) = (create_request("ci"), Vec::new());
    for _ in 0..2 {
        let call = with_request_id(&context, "create_api_client", "r1");
        created.push(api_client::create(&call, request.clone()).await.unwrap());
        let digest = pem_digest(&created[created.len() - 1].certificate_pem).unwrap();
        let clients = stored_clients(&context);
        assert_eq!((clients.len(), &clients[0].digest), (1, &digest));
    }
    assert_eq!(created[0].client.as_ref().unwrap().id, created[1].client.as_ref().unwrap().id);
}

#[tokio::test]
async fn reuses_expired_name_and_limits_validity() {
    let context = context_with_root().await;
    api_client::create(&context, create_request("ci")).await.unwrap();
    let expire = |client: &mut ApiClient| client.expires_at = Some(Default::default());
    context.write(|tx| Ok(tx.update_clients(expire)?)).await.unwrap();
    api_client::create(&context, create_request("ci")).await.unwrap();
    assert_eq!(stored_clients(&context).len(), 1);
    for validity in [None, Some(to_proto(Duration::from_secs(20 * 365 * 24 * 3600)))] {
        let request = CreateApiClientRequest { validity, ..create_request("long") };
        let error = api_client::create(&context, request).await.unwrap_err();
        assert!(matches!(error, ApiError::Invalid(_)), "{error}");
    }
}

#[tokio::test]
async fn only_operators_accept_stacks() {
    let context = context_with_root().await;
    let with_role = |role: ClientRole| CreateApiClientRequest {
        role: role.into(),
        stacks: vec!["shop".into()],
        ..create_request("ci")
    };
    let error = api_client::create(&context, with_role(ClientRole::Viewer)).await.unwrap_err();
    assert_eq!(error.to_string(), "stacks apply only to operators, not to the role viewer");

    let unscoped = CreateApiClientRequest { stacks: Vec::new(), ..with_role(ClientRole::Operator) };
    let error = api_client::create(&context, unscoped).await.unwrap_err();
    assert_eq!(error.to_string(), "an operator needs a stack: specify --stack");

    let allow = vec!["builds".into(), "image=base/*".into()];
    let request = CreateApiClientRequest { allow, ..with_role(ClientRole::Operator) };
    let notes = api_client::create(&context, request).await.unwrap().notes;
    assert!(notes[0].starts_with("The policy of stack shop allows builds, image=base/*."));
    assert_eq!(stored_clients(&context)[0].stacks, ["shop"]);
    assert_eq!(stored_clients(&context)[0].images, ["base/*"]);
}

#[tokio::test]
async fn recovery_suspends_each_client_until_an_admin_resumes_it() {
    use crate::cluster::suspension;

    let context = context_with_root().await;
    for name in ["ci", "former"] {
        api_client::create(&context, create_request(name)).await.unwrap();
    }
    let tokens = || context.store.view().cluster().unwrap().root_ca.clone().unwrap().join_tokens;
    let usable = || {
        let clients = stored_clients(&context).into_iter().filter(|client| !client.expired);
        clients.map(|client| client.name).collect::<Vec<_>>()
    };

    let old_tokens = tokens();
    context.write(|tx| suspension::suspend_access(tx, context.clock.now())).await.unwrap();
    assert_ne!(tokens(), old_tokens);
    assert!(usable().is_empty());
    assert!(
        stored_clients(&context).iter().all(|client| suspension::check_active(client).is_err())
    );

    let request = |name: &str| ResumeApiClientsRequest { clients: vec![name.into()] };
    assert!(suspension::resume(&context, request("typo")).await.is_err());
    assert_eq!(suspension::resume(&context, request("ci")).await.unwrap().names, ["ci"]);
    assert_eq!(usable(), ["ci"]);
}

#[tokio::test]
async fn removal_of_a_client_suspends_the_stack_that_it_follows() {
    let context = context_with_root().await;
    api_client::create(&context, create_request("ci")).await.unwrap();
    let follow = Some(StackFollow { followed_by: "ci".into(), ..StackFollow::default() });
    let stack = Stack { follow, ..crate::stack::revision::new_stack("s1".into(), "shop") };
    context.store.transact(context.clock.now(), |tx| tx.create(stack.clone())).await.unwrap();

    api_client::remove(&context, RemoveApiClientRequest { client: "ci".into() }).await.unwrap();
    let follow = context.store.view().by_name::<Stack>("shop").unwrap().follow.clone().unwrap();
    assert_eq!(follow.state(), SyncState::Suspended);
}

#[tokio::test]
async fn followed_stack_waits_for_its_client_after_a_recovery() {
    use crate::cluster::suspension;

    let context = context_with_root().await;
    for name in ["ci", "former"] {
        api_client::create(&context, create_request(name)).await.unwrap();
        let follow = Some(StackFollow { followed_by: name.into(), ..StackFollow::default() });
        let stack = Stack { follow, ..crate::stack::revision::new_stack(name.into(), name) };
        context.store.transact(context.clock.now(), |tx| tx.create(stack.clone())).await.unwrap();
    }
    let states = || {
        let view = context.store.view();
        ["ci", "former"].map(|name| crate::stack::follow::find(&view, name).unwrap().1.state())
    };

    context.write(|tx| suspension::suspend_access(tx, context.clock.now())).await.unwrap();
    assert_eq!(states(), [SyncState::Suspended; 2]);

    api_client::remove(&context, RemoveApiClientRequest { client: "former".into() }).await.unwrap();
    suspension::resume(&context, ResumeApiClientsRequest::default()).await.unwrap();
    assert_eq!(states(), [SyncState::Pending, SyncState::Suspended]);
}
