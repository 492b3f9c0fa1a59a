//! Who may use the cluster from other machines.

use swarm_api::time::to_proto;
use swarm_ca::{Root, digest_of_pem, new_csr};

use super::*;

async fn context_with_root() -> ControlContext {
    let context = context().await;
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
    let written = context.write(|tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        change(&mut cluster);
        Ok(tx.update(cluster)?)
    });
    written.await.unwrap();
}

fn request(name: &str) -> CreateApiClientRequest {
    CreateApiClientRequest {
        name: name.into(),
        role: ClientRole::Admin.into(),
        life: Some(to_proto(Duration::from_secs(60))),
        csr_der: new_csr().unwrap().1,
        ..CreateApiClientRequest::default()
    }
}

fn listed(context: &ControlContext) -> Vec<ApiClient> {
    context.store.view().cluster().unwrap().api_clients.clone()
}

#[tokio::test]
async fn a_client_is_known_by_its_certificate_until_it_is_removed() {
    let context = context_with_root().await;
    let made = api_client::create(&context, request("ci")).await.unwrap();
    let digest = digest_of_pem(&made.certificate_pem).unwrap();
    let known = listed(&context);
    assert_eq!((known.len(), &known[0].digest), (1, &digest));
    assert_eq!(known[0].root, digest_of_pem(&made.root_ca_pem).unwrap());
    let taken = api_client::create(&context, request("ci")).await.unwrap_err();
    assert!(matches!(taken, ApiError::Taken(_)), "{taken}");
    let removal = RemoveApiClientRequest { client: "ci".into() };
    api_client::remove(&context, removal.clone()).await.unwrap();
    assert!(listed(&context).is_empty());
    let missing = api_client::remove(&context, removal).await.unwrap_err();
    assert_eq!(missing.to_string(), "client ci not found");
}

#[tokio::test]
async fn who_asks_again_for_a_client_gets_a_certificate_that_counts() {
    let context = context_with_root().await;
    let (request, mut made) = (request("ci"), Vec::new());
    for _ in 0..2 {
        let call = under_id(&context, "create_api_client", "r1");
        made.push(api_client::create(&call, request.clone()).await.unwrap());
        let digest = digest_of_pem(&made[made.len() - 1].certificate_pem).unwrap();
        let known = listed(&context);
        assert_eq!((known.len(), &known[0].digest), (1, &digest));
    }
    assert_eq!(made[0].client.as_ref().unwrap().id, made[1].client.as_ref().unwrap().id);
}

#[tokio::test]
async fn the_name_of_an_expired_client_is_free_and_none_lasts_for_ever() {
    let context = context_with_root().await;
    api_client::create(&context, request("ci")).await.unwrap();
    change_cluster(&context, |cluster| {
        cluster.api_clients[0].expires_at = Some(Default::default())
    })
    .await;
    api_client::create(&context, request("ci")).await.unwrap();
    assert_eq!(listed(&context).len(), 1);
    for life in [None, Some(to_proto(Duration::from_secs(20 * 365 * 24 * 3600)))] {
        let request = CreateApiClientRequest { life, ..request("long") };
        let refused = api_client::create(&context, request).await.unwrap_err();
        assert!(matches!(refused, ApiError::Invalid(_)), "{refused}");
    }
}

#[tokio::test]
async fn only_operators_are_for_single_stacks() {
    let context = context_with_root().await;
    let of = |role: ClientRole| CreateApiClientRequest {
        role: role.into(),
        stacks: vec!["shop".into()],
        ..request("ci")
    };
    let refused = api_client::create(&context, of(ClientRole::Viewer)).await.unwrap_err();
    assert_eq!(refused.to_string(), "stacks are for operators: the role viewer has none");
    api_client::create(&context, of(ClientRole::Operator)).await.unwrap();
    assert_eq!(listed(&context)[0].stacks, ["shop"]);
}
