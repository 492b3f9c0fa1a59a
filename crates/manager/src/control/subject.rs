//! What a request is about, if it is one that is recorded: every change, and what gives keys away.

use std::any::Any;

use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::View;

use super::stack_quota;

/// Services that one entry names.
const NAMED: usize = 20;

macro_rules! subjects {
    ($view:ident; $($request:ident($asked:ident) => $object:expr;)*) => {
        /// Noun and name; `None` for a request that only looks.
        pub fn of(request: &dyn Any, $view: &View) -> Option<String> {
            $(if let Some($asked) = request.downcast_ref::<$request>() {
                return Some($object);
            })*
            None
        }

        #[cfg(test)]
        const RECORDED: &[&str] = &[$(stringify!($request)),*];
    };
}

subjects! { view;
    UpdateClusterRequest(_asked) => "cluster".into();
    GetUnlockKeyRequest(_asked) => "unlock key".into();
    GetRecoveryKeyRequest(_asked) => "recovery key".into();
    RotateRootCaRequest(_asked) => "root certificate".into();
    CreateApiClientRequest(asked) => format!("client {}", asked.name);
    RemoveApiClientRequest(asked) => format!("client {}", asked.client);
    GetRegistryRequest(_asked) => "registry".into();
    SetRegistryRequest(_asked) => "registry".into();
    SetStackQuotaRequest(asked) => stack_quota::subject(&asked.stack);
    RemoveStackQuotaRequest(asked) => stack_quota::subject(&asked.stack);
    UpdateNodeRequest(asked) => node(view, &asked.node_id);
    RemoveNodeRequest(asked) => node(view, &asked.node);
    CreateServiceRequest(asked) => new::<Service>(asked.spec.as_ref().map(ServiceSpec::name));
    UpdateServiceRequest(asked) => known::<Service>(view, &asked.service_id);
    RemoveServiceRequest(asked) => known::<Service>(view, &asked.service);
    ChangeServicesRequest(asked) => services(view, asked);
    ConnectTaskRequest(asked) => format!("task {}", asked.task);
    DisconnectTaskRequest(asked) => format!("task {}", asked.task);
    RebalanceRequest(_asked) => "cluster".into();
    CreateNetworkRequest(asked) => new::<Network>(named(asked.spec.as_ref(), |s| &s.annotations));
    UpdateNetworkRequest(asked) => known::<Network>(view, &asked.network_id);
    RemoveNetworkRequest(asked) => known::<Network>(view, &asked.network);
    CreateSecretRequest(asked) => new::<Secret>(named(asked.spec.as_ref(), |s| &s.annotations));
    UpdateSecretRequest(asked) => known::<Secret>(view, &asked.secret_id);
    RemoveSecretRequest(asked) => known::<Secret>(view, &asked.secret);
    CreateConfigRequest(asked) => new::<Config>(named(asked.spec.as_ref(), |s| &s.annotations));
    UpdateConfigRequest(asked) => known::<Config>(view, &asked.config_id);
    RemoveConfigRequest(asked) => known::<Config>(view, &asked.config);
}

fn named<T>(spec: Option<&T>, annotations: fn(&T) -> &Option<Annotations>) -> Option<&str> {
    Some(annotations(spec?).as_ref()?.name.as_str())
}

fn new<T: Stored>(name: Option<&str>) -> String {
    format!("{} {}", T::NOUN, name.unwrap_or_default())
}

fn known<T: Stored>(view: &View, reference: &str) -> String {
    let found = view.resolve::<T>(reference).map(T::name);
    format!("{} {}", T::NOUN, found.unwrap_or(reference))
}

fn node(view: &View, reference: &str) -> String {
    format!("node {}", view.resolve::<Node>(reference).map_or(reference, Node::hostname))
}

fn services(view: &View, asked: &ChangeServicesRequest) -> String {
    let made = asked.created.iter().filter_map(|request| request.spec.as_ref());
    let made = made.map(|spec| spec.name().to_owned());
    let updated = asked.updated.iter().map(|request| &request.service_id);
    let others = updated.chain(asked.removed.iter().map(|request| &request.service));
    let name =
        |id: &String| view.resolve::<Service>(id).map_or(id.as_str(), |s| s.name()).to_owned();
    let mut names: Vec<String> = made.chain(others.map(name)).collect();
    let more = names.len().saturating_sub(NAMED);
    names.truncate(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("service {}{more}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::authorize::{Effect, effect};

    #[test]
    fn every_audited_control_call_names_its_object() {
        let calls = swarm_api::rpc::all();
        let control = calls.iter().filter(|rpc| rpc.service == "Control");
        for rpc in control {
            let call = rpc.path.rsplit('/').next().unwrap();
            let changes = effect(&rpc.path) == Some(Effect::Audited);
            let is_recorded = RECORDED.contains(&format!("{call}Request").as_str());
            assert_eq!(changes, is_recorded, "{call}");
        }
    }

    #[test]
    fn an_entry_names_what_was_asked_for() {
        let view = View::default();
        let remove = RemoveServiceRequest { service: "web".into() };
        assert_eq!(of(&remove, &view).unwrap(), "service web");
        let removed = vec![remove; NAMED + 2];
        let change = ChangeServicesRequest { removed, ..Default::default() };
        assert!(of(&change, &view).unwrap().ends_with("web and 2 more"));
        assert_eq!(of(&GetClusterRequest {}, &view), None);
    }
}
