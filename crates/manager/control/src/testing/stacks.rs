//! The stack `shop`, and requests about it.

use swarm_api::object::Stored;
use swarm_rpc::prelude::*;

use super::{annotations, spec, update_request};
use crate::{ControlContext, service, stack as handlers};

/// Returns the stack `shop`, whose service `shop_web` uses a network, a secret and a config.
pub fn shop(secret: &str, config: &str) -> StackSpec {
    let mut web = spec("shop_web");
    let task = web.task.as_mut().unwrap();
    task.networks.push(NetworkAttachmentConfig { target: "shop_net".into(), ..Default::default() });

    let file = |name: &str| Some(FileTarget { name: name.into(), ..FileTarget::default() });
    let container = task.container.as_mut().unwrap();
    container.secrets.push(SecretReference {
        secret_name: "shop_key".into(),
        file: file("key"),
        ..Default::default()
    });
    container.configs.push(ConfigReference {
        config_name: "shop_conf".into(),
        file: file("conf"),
        ..Default::default()
    });

    let network = NetworkSpec { annotations: annotations("shop_net"), ..Default::default() };
    let secret = SecretSpec {
        annotations: annotations("shop_key"),
        data: secret.into(),
        ..Default::default()
    };
    let config = ConfigSpec {
        annotations: annotations("shop_conf"),
        data: config.into(),
        ..Default::default()
    };

    StackSpec {
        name: "shop".into(),
        services: vec![declare(web)],
        networks: vec![NetworkDeclaration { spec: Some(network), ..Default::default() }],
        secrets: vec![SecretDeclaration { spec: Some(secret), ..Default::default() }],
        configs: vec![ConfigDeclaration { spec: Some(config), ..Default::default() }],
        sources: vec![ComposeFile {
            name: "shop.yaml".into(),
            text: "services: ...".into(),
            ..Default::default()
        }],
        profiles: vec!["debug".into()],
        inputs: None,
        update_snapshots: 0,
    }
}

/// Returns [`shop`] after applying `change`.
pub fn shop_with(change: impl FnOnce(&mut StackSpec)) -> StackSpec {
    let mut stack = shop("secret", "config");
    change(&mut stack);
    stack
}

pub fn declare(spec: ServiceSpec) -> ServiceDeclaration {
    let location = format!("services.{}", spec.name());
    ServiceDeclaration { spec: Some(spec), registry_auth: None, location }
}

pub fn web(stack: &mut StackSpec) -> &mut ServiceSpec {
    stack.services[0].spec.as_mut().unwrap()
}

pub fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

pub fn labeled(name: &str, stack: &str) -> Option<Annotations> {
    let labels = [(stack::NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    Some(Annotations { name: name.into(), labels })
}

pub async fn deploy(context: &ControlContext, spec: StackSpec) -> Result<StackResult, String> {
    let response = handlers::apply(
        context,
        ApplyStackRequest { spec: Some(spec), prune: true, ..Default::default() },
    );
    response.await.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

pub async fn roll_back(context: &ControlContext, revision: u64) -> Result<StackResult, String> {
    let request = RollbackStackRequest { stack: "shop".into(), revision, ..Default::default() };
    let response = handlers::roll_back(context, request).await;
    response.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

/// Restores the revision before the latest. Without tasks, no revision has worked, so none is the
/// default target.
pub async fn roll_back_to_previous(context: &ControlContext) -> Result<StackResult, String> {
    let number = handlers::revision::previous_number(&context.store.view(), "shop");
    roll_back(context, number).await
}

pub async fn get(context: &ControlContext) -> GetStackResponse {
    handlers::get(context, GetStackRequest { stack: "shop".into(), revision: 0 }).await.unwrap()
}

pub async fn remove(context: &ControlContext) -> Result<RemoveStackResponse, String> {
    let request = RemoveStackRequest { stack: "shop".into(), purge: false };
    handlers::remove(context, request).await.map_err(|error| error.to_string())
}

/// Applies `change` to the stored spec of `shop_web`, as `service update` does.
pub async fn edit_web(context: &ControlContext, change: impl FnOnce(&mut ServiceSpec)) {
    let stored = stored::<Service>(context, "shop_web");
    let mut spec = stored.spec.clone().unwrap();
    change(&mut spec);
    service::update(context, update_request(&stored, spec)).await.unwrap();
}

pub fn stored<T: Stored>(context: &ControlContext, name: &str) -> T {
    context.store.view().by_name::<T>(name).unwrap().clone()
}

pub fn names<T: Stored>(context: &ControlContext) -> Vec<String> {
    let mut names: Vec<String> = context.store.view().all::<T>().map(|o| o.name().into()).collect();
    names.sort();
    names
}

/// Returns the data of the secret and the config that `shop_web` references.
pub fn web_files(context: &ControlContext) -> [String; 2] {
    let view = context.store.view();
    let service = stored::<Service>(context, "shop_web");
    let container = service.spec.as_ref().unwrap().container().unwrap();
    let secret = view.get::<Secret>(container.secrets[0].secret_id()).unwrap().spec.clone();
    let config = view.get::<Config>(container.configs[0].config_id()).unwrap().spec.clone();
    [secret.unwrap().data, config.unwrap().data].map(|data| String::from_utf8(data).unwrap())
}

pub fn summary(changes: &[ObjectChange]) -> Vec<String> {
    changes.iter().map(|change| format!("{:?} {}", change.action(), change.name)).collect()
}

pub fn digest(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

pub fn pinned(tag: &str, digit: char) -> String {
    format!("app:{tag}@{}", digest(digit))
}

pub fn current_image(context: &ControlContext) -> String {
    container(&mut stored::<Service>(context, "shop_web").spec.unwrap()).image.clone()
}
