//! Image restrictions stored with an operator's services.

use super::placement::{context_with_nodes, converge};
use super::*;

/// Returns the contexts of an admin and of an operator of the stack `shop`.
async fn admin_and_operator() -> (ControlContext, ControlContext) {
    root_and_operator(&["shop"]).await
}

fn spec_with_image(image: &str) -> ServiceSpec {
    let mut spec = spec("shop_web");
    let labels = &mut spec.annotations.as_mut().unwrap().labels;
    labels.insert(stack::NAMESPACE_LABEL.into(), "shop".into());
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.image = image.into();
    container.set_userns(Userns::Private);
    spec
}

fn stored_service(context: &ControlContext) -> Service {
    context.store.view().resolve::<Service>("shop_web").unwrap().clone()
}

async fn set_image(context: &ControlContext, image: &str) -> ImageAccess {
    service::update(context, update_request(&stored_service(context), spec_with_image(image)))
        .await
        .unwrap();
    stored_service(context).image_access_for(image)
}

#[tokio::test]
async fn restriction_follows_client_that_selected_image() {
    let (admin, operator) = admin_and_operator().await;
    create_service(&admin, spec_with_image("bank/private:1")).await.unwrap();
    assert_eq!(set_image(&operator, "bank/private:1").await, ImageAccess::Any);
    assert_eq!(set_image(&operator, "shop/web:1").await, ImageAccess::Repository);
    assert_eq!(set_image(&operator, "bank/private:2").await, ImageAccess::Registry);
    assert_eq!(set_image(&admin, "bank/private:2").await, ImageAccess::Registry);
    assert_eq!(set_image(&admin, "bank/private:3").await, ImageAccess::Any);
    let rollback = UpdateServiceRequest {
        rollback: true,
        ..update_request(&stored_service(&admin), ServiceSpec::default())
    };
    service::update(&admin, rollback).await.unwrap();
    assert_eq!(stored_service(&admin).image_access_for("bank/private:2"), ImageAccess::Registry);
}

#[tokio::test]
async fn operator_cannot_use_stored_credentials_for_another_repository() {
    let (admin, operator) = admin_and_operator().await;
    let registry_auth = Some(RegistryAuth {
        registry: "r.example".into(),
        username: "admin".into(),
        password: "hidden".into(),
        ..RegistryAuth::default()
    });
    let request = CreateServiceRequest {
        spec: Some(spec_with_image("r.example/web:1")),
        registry_auth,
        ..Default::default()
    };
    service::create(&admin, request).await.unwrap();
    set_image(&operator, "r.example/web:2").await;
    assert!(stored_service(&admin).registry_auth.is_some());
    set_image(&operator, "r.example/bank:1").await;
    assert!(stored_service(&admin).registry_auth.is_none());
}

#[tokio::test]
async fn outdated_task_keeps_its_restriction_and_gets_no_later_credentials() {
    let admin = context_with_nodes(&[("n1", 0)]).await;
    let operator = add_operator(&admin, &["shop"]).await;
    create_service(&operator, spec_with_image("r.example/bank:1")).await.unwrap();
    converge(&admin).await;
    let task_id = admin.store.view().all::<Task>().next().unwrap().id.clone();

    let auth = RegistryAuth {
        registry: "r.example".into(),
        username: "admin".into(),
        password: "hidden".into(),
        ..RegistryAuth::default()
    };
    let update = update_request(&stored_service(&admin), spec_with_image("r.example/web:1"));
    service::update(&admin, UpdateServiceRequest { registry_auth: Some(auth), ..update })
        .await
        .unwrap();
    let assigned = stored_service(&admin).limited_registry_auth().unwrap();
    assert_eq!(assigned.repositories, ["r.example/web"]);

    for caller in [&admin, &operator] {
        let request = RunOneOffRequest { target: task_id.clone(), ..Default::default() };
        let job_id = service::one_off::run(caller, request).await.unwrap().service_id;
        let job = admin.store.view().resolve::<Service>(&job_id).unwrap().clone();
        assert_eq!(job.image_access_for("r.example/bank:1"), ImageAccess::Registry);
        assert_eq!(job.registry_auth, None);
    }
}

#[tokio::test]
async fn one_off_image_gets_credentials_only_for_the_repository_of_the_service() {
    let (admin, operator) = admin_and_operator().await;
    create_service(&operator, spec_with_image("r.example/web:1")).await.unwrap();
    let auth = RegistryAuth {
        registry: "r.example".into(),
        username: "admin".into(),
        password: "hidden".into(),
        ..RegistryAuth::default()
    };
    let update = update_request(&stored_service(&admin), spec_with_image("r.example/web:2"));
    service::update(&admin, UpdateServiceRequest { registry_auth: Some(auth), ..update })
        .await
        .unwrap();

    for (image, has_credentials) in [("r.example/web:3", true), ("r.example/bank:1", false)] {
        let request = RunOneOffRequest {
            target: "shop_web".into(),
            image: image.into(),
            ..Default::default()
        };
        let job_id = service::one_off::run(&operator, request).await.unwrap().service_id;

        let job = admin.store.view().resolve::<Service>(&job_id).unwrap().clone();
        assert_eq!(job.registry_auth.is_some(), has_credentials, "{image}");
        assert_eq!(job.spec.unwrap().container().unwrap().image, image);
    }
}

#[tokio::test]
async fn denies_operator_foreign_cluster_registry_repositories() {
    let (admin, operator) = admin_and_operator().await;
    let mut cluster = admin.store.view().cluster().unwrap().clone();
    cluster.registry = Some(ClusterRegistry {
        hosts: vec!["localhost:5000".into()],
        auth: Some(RegistryAuth { username: "swarm".into(), ..RegistryAuth::default() }),
        ..ClusterRegistry::default()
    });
    admin.write(|tx| Ok(tx.update(cluster.clone())?)).await.unwrap();
    let error =
        create_service(&operator, spec_with_image("localhost:5000/bank/api:1")).await.unwrap_err();
    assert!(error.to_string().contains("--allow image=localhost:5000/bank/api shop"), "{error}");
    create_service(&operator, spec_with_image("localhost:5000/shop/web:1")).await.unwrap();
}

#[tokio::test]
async fn policy_allows_further_repositories() {
    let (admin, _) = admin_and_operator().await;
    allow(&admin, "shop", "image=base/*").await;
    let operator = current_operator(&admin);
    create_service(&operator, spec_with_image("base/java:1")).await.unwrap();
    assert_eq!(stored_service(&admin).image_access_for("base/java:1"), ImageAccess::Repository);
}
