//! Maps the RPCs of the `Registry` service to their handlers and audited objects.

use swarm_control::ControlContext;

use crate::{content, deployment};

pub(crate) struct RegistryService {
    pub context: ControlContext,
}

swarm_control::control_service! {
    impl registry_server::Registry for RegistryService;

    get_registry(GetRegistryRequest) -> GetRegistryResponse = deployment::get,
        audit |_, _| "registry".into();
    remove_registry(RemoveRegistryRequest) -> RemoveRegistryResponse = deployment::remove,
        audit |_, _| "registry".into();
    create_registry(CreateRegistryRequest) -> CreateRegistryResponse = deployment::create,
        audit |_, _| "registry".into();
    create_registry_cache(CreateRegistryCacheRequest) -> CreateRegistryCacheResponse =
        deployment::cache::create,
        audit |request, _| format!("registry cache {}", request.upstream);
    remove_registry_cache(RemoveRegistryCacheRequest) -> RemoveRegistryCacheResponse =
        deployment::cache::remove,
        audit |request, _| format!("registry cache {}", request.upstream);
    list_registry_images(ListRegistryImagesRequest) -> ListRegistryImagesResponse =
        content::list;
    remove_registry_image(RemoveRegistryImageRequest) -> RemoveRegistryImageResponse =
        content::remove,
        audit |request, _| format!("image {}", request.image);
    collect_registry_garbage(CollectRegistryGarbageRequest) -> CollectRegistryGarbageResponse =
        content::collect_garbage,
        audit |request, _| if request.dry_run { "registry (dry run)" } else { "registry" }.into();
    set_retention_rule(SetRetentionRuleRequest) -> RetentionResponse =
        content::retention_rules::set_rule,
        audit |request, _|
            format!("retention rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    remove_retention_rule(RemoveRetentionRuleRequest) -> RetentionResponse =
        content::retention_rules::remove_rule,
        audit |request, _| format!("retention rule {}", request.prefix);
    set_retention_schedule(SetRetentionScheduleRequest) -> RetentionResponse =
        content::retention_rules::set_schedule,
        audit |_, _| "registry".into();
}
