//! Describes the target resource of audited requests: all mutations and all requests that return keys.

use std::any::Any;

use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::View;

use super::{age_key, stack_quota};

/// Maximum number of services listed in one audit event.
const MAX_LISTED_SERVICES: usize = 20;

macro_rules! audited_resources {
    ($view:ident; $($request:ident($binding:ident) => $object:expr;)*) => {
        /// Returns the resource kind and name, or `None` if the request is not audited.
        pub fn describe(request: &dyn Any, $view: &View) -> Option<String> {
            $(if let Some($binding) = request.downcast_ref::<$request>() {
                return Some($object);
            })*
            None
        }

        #[cfg(test)]
        const AUDITED: &[&str] = &[$(stringify!($request)),*];
    };
}

audited_resources! { view;
    UpdateClusterRequest(_request) => "cluster".into();
    GetUnlockKeyRequest(_request) => "unlock key".into();
    GetRecoveryKeyRequest(_request) => "recovery key".into();
    RotateRootCaRequest(_request) => "root certificate".into();
    CreateJoinTokenRequest(request) => match request.role() {
        NodeRole::Worker => format!("join token {:.12} (worker)", request.digest),
        NodeRole::Manager => format!("join token {:.12} (manager)", request.digest),
    };
    RevokeJoinTokenRequest(request) => format!("join token {:.12}", request.digest);
    CreateApiClientRequest(request) => format!("client {}", request.name);
    RemoveApiClientRequest(request) => format!("client {}", request.client);
    GetRegistryRequest(_request) => "registry".into();
    RemoveRegistryRequest(_request) => "registry".into();
    CreateRegistryRequest(_request) => "registry".into();
    CreateRegistryCacheRequest(request) => format!("registry cache {}", request.upstream);
    RemoveRegistryCacheRequest(request) => format!("registry cache {}", request.upstream);
    SetStackQuotaRequest(request) => stack_quota::display_name(&request.stack);
    RemoveStackQuotaRequest(request) => stack_quota::display_name(&request.stack);
    RemoveRegistryImageRequest(request) => format!("image {}", request.image);
    CollectRegistryGarbageRequest(request) =>
        if request.dry_run { "registry (dry run)" } else { "registry" }.into();
    SetRetentionRuleRequest(request) =>
        format!("retention rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    RemoveRetentionRuleRequest(request) => format!("retention rule {}", request.prefix);
    SetRetentionScheduleRequest(_request) => "registry".into();
    ApplyStackRequest(request) =>
        describe_new::<Stack>(request.spec.as_ref().map(|spec| spec.name.as_str()));
    UploadStackFilesRequest(request) =>
        describe_new::<Stack>(request.spec.as_ref().map(|spec| spec.name.as_str()));
    RollbackStackRequest(request) => format!("stack {}", request.stack);
    RemoveStackRequest(request) => format!("stack {}", request.stack);
    FollowStackRequest(request) => format!("stack {}", request.stack);
    UnfollowStackRequest(request) => format!("stack {}", request.stack);
    SyncStackRequest(request) => format!("stack {}", request.stack);
    SuspendStackRequest(request) => format!("stack {}", request.stack);
    ResumeStackRequest(request) => format!("stack {}", request.stack);
    ReportStackSyncRequest(request) => format!("stack {}", request.stack);
    CreateNotificationTargetRequest(request) => format!("notification target {}", request.name);
    RemoveNotificationTargetRequest(request) => format!("notification target {}", request.target);
    TestNotificationTargetRequest(request) => format!("notification target {}", request.target);
    RenewRouteCertificateRequest(request) =>
        describe_existing::<Certificate>(view, &request.certificate);
    EnableAcmeRequest(_request) => "ACME account".into();
    DisableAcmeRequest(_request) => "ACME account".into();
    SetDnsProviderRequest(request) =>
        format!("DNS provider {}", request.provider.as_ref().map_or("", |p| &p.domain));
    RemoveDnsProviderRequest(request) => format!("DNS provider {}", request.domain);
    AddTrustRuleRequest(request) =>
        format!("trust rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    RemoveTrustRuleRequest(request) => format!("trust rule {}", request.prefix);
    UpdateNodeRequest(request) => describe_node(view, &request.node_id);
    RemoveNodeRequest(request) => describe_node(view, &request.node);
    CreateServiceRequest(request) =>
        describe_new::<Service>(request.spec.as_ref().map(ServiceSpec::name));
    UpdateServiceRequest(request) => describe_existing::<Service>(view, &request.service_id);
    RemoveServiceRequest(request) => describe_existing::<Service>(view, &request.service);
    BatchUpdateServicesRequest(request) => describe_services(view, request);
    PromoteServiceRequest(request) => describe_existing::<Service>(view, &request.service);
    ConnectTaskRequest(request) => format!("task {}", request.task);
    DisconnectTaskRequest(request) => format!("task {}", request.task);
    RebalanceRequest(_request) => "cluster".into();
    CreateNetworkRequest(request) =>
        describe_new::<Network>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    UpdateNetworkRequest(request) => describe_existing::<Network>(view, &request.network_id);
    RemoveNetworkRequest(request) => describe_existing::<Network>(view, &request.network);
    MoveVolumeRequest(request) => describe_volume(view, &request.volume);
    BackupVolumeRequest(request) => describe_volume(view, &request.volume);
    VerifyVolumeRequest(request) => describe_volume(view, &request.volume);
    RestoreVolumeRequest(request) => match request.to.as_str() {
        "" => describe_volume(view, &request.volume),
        to => format!("{} from {}", describe_volume(view, to), request.volume),
    };
    CancelVolumeOperationRequest(request) => describe_volume(view, &request.volume);
    AbandonVolumeRequest(request) => describe_volume(view, &request.volume);
    RemoveVolumeRequest(request) => describe_volume(view, &request.volume);
    SetBackupTargetRequest(request) =>
        format!("backup target {}", request.target.as_ref().map_or("", |target| &target.name));
    RemoveBackupTargetRequest(request) => format!("backup target {}", request.name);
    GetBackupRepositoryRequest(request) => match request.volume.as_str() {
        "" => format!("backup target {}", request.target),
        volume => format!("backup target {}, volume {volume}", request.target),
    };
    CreateSecretRequest(request) =>
        describe_new::<Secret>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    UpdateSecretRequest(request) => describe_existing::<Secret>(view, &request.secret_id);
    RemoveSecretRequest(request) => describe_existing::<Secret>(view, &request.secret);
    UpdateSecretDataRequest(request) => describe_existing::<Secret>(view, &request.secret);
    UpdateConfigDataRequest(request) => describe_existing::<Config>(view, &request.config);
    EnsureAgeKeyRequest(request) => age_key::describe(request);
    CreateTrustKeyRequest(request) => match request.file {
        Some(_) => format!("key {} (import)", request.name),
        None => format!("key {}", request.name),
    };
    UpdateTrustKeyRequest(request) =>
        format!("key {} (auto-sign={})", request.name, request.auto_sign);
    RemoveTrustKeyRequest(request) => format!("key {}", request.name);
    CreateConfigRequest(request) =>
        describe_new::<Config>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    UpdateConfigRequest(request) => describe_existing::<Config>(view, &request.config_id);
    RemoveConfigRequest(request) => describe_existing::<Config>(view, &request.config);
}

fn spec_name<T>(spec: Option<&T>, annotations: fn(&T) -> &Option<Annotations>) -> Option<&str> {
    Some(annotations(spec?).as_ref()?.name.as_str())
}

fn describe_new<T: Stored>(name: Option<&str>) -> String {
    format!("{} {}", T::NOUN, name.unwrap_or_default())
}

fn describe_existing<T: Stored>(view: &View, reference: &str) -> String {
    let name = view.resolve::<T>(reference).map(T::name);
    format!("{} {}", T::NOUN, name.unwrap_or(reference))
}

fn describe_node(view: &View, reference: &str) -> String {
    format!("node {}", view.resolve::<Node>(reference).map_or(reference, Node::hostname))
}

fn describe_volume(view: &View, reference: &str) -> String {
    format!("volume {}", view.get::<Volume>(reference).map_or(reference, Volume::name))
}

fn describe_services(view: &View, request: &BatchUpdateServicesRequest) -> String {
    let created = request.creations.iter().filter_map(|request| request.spec.as_ref());
    let created = created.map(|spec| spec.name().to_owned());
    let updated = request.updates.iter().map(|request| &request.service_id);
    let existing = updated.chain(request.removals.iter().map(|request| &request.service));
    let name =
        |id: &String| view.resolve::<Service>(id).map_or(id.as_str(), |s| s.name()).to_owned();
    let mut names: Vec<String> = created.chain(existing.map(name)).collect();
    let more = names.len().saturating_sub(MAX_LISTED_SERVICES);
    names.truncate(MAX_LISTED_SERVICES);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("service {}{more}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_access::authorize::{Effect, effect};

    #[test]
    fn every_audited_rpc_has_resource() {
        let calls = swarm_api::rpc::methods();
        let control = calls.iter().filter(|rpc| rpc.service == "Control");
        for rpc in control {
            let call = rpc.path.rsplit('/').next().unwrap();
            let is_audited = effect(&rpc.path) == Some(Effect::Audited);
            let has_resource = AUDITED.contains(&format!("{call}Request").as_str());
            assert_eq!(is_audited, has_resource, "{call}");
        }
    }

    #[test]
    fn describes_request_target() {
        let view = View::default();
        let remove = RemoveServiceRequest { service: "web".into() };
        assert_eq!(describe(&remove, &view).unwrap(), "service web");
        let removals = vec![remove; MAX_LISTED_SERVICES + 2];
        let change = BatchUpdateServicesRequest { removals, ..Default::default() };
        assert!(describe(&change, &view).unwrap().ends_with("web and 2 more"));
        assert_eq!(describe(&GetClusterRequest {}, &view), None);
    }
}
