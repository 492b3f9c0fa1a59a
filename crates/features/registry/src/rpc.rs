//! Maps the RPCs of the `Registry` service to their handlers and audited objects.

use crate::control::{Control, registry, registry_content};

crate::control_service! {
    impl registry_server::Registry for Control;

    get_registry(GetRegistryRequest) -> GetRegistryResponse = registry::get,
        audit |_, _| "registry".into();
    remove_registry(RemoveRegistryRequest) -> RemoveRegistryResponse = registry::remove,
        audit |_, _| "registry".into();
    create_registry(CreateRegistryRequest) -> CreateRegistryResponse = registry::create,
        audit |_, _| "registry".into();
    create_registry_cache(CreateRegistryCacheRequest) -> CreateRegistryCacheResponse =
        registry::cache::create,
        audit |request, _| format!("registry cache {}", request.upstream);
    remove_registry_cache(RemoveRegistryCacheRequest) -> RemoveRegistryCacheResponse =
        registry::cache::remove,
        audit |request, _| format!("registry cache {}", request.upstream);
    list_registry_images(ListRegistryImagesRequest) -> ListRegistryImagesResponse =
        registry_content::list;
    remove_registry_image(RemoveRegistryImageRequest) -> RemoveRegistryImageResponse =
        registry_content::remove,
        audit |request, _| format!("image {}", request.image);
    collect_registry_garbage(CollectRegistryGarbageRequest) -> CollectRegistryGarbageResponse =
        registry_content::collect_garbage,
        audit |request, _| if request.dry_run { "registry (dry run)" } else { "registry" }.into();
    set_retention_rule(SetRetentionRuleRequest) -> RetentionResponse =
        registry_content::retention::set_rule,
        audit |request, _|
            format!("retention rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    remove_retention_rule(RemoveRetentionRuleRequest) -> RetentionResponse =
        registry_content::retention::remove_rule,
        audit |request, _| format!("retention rule {}", request.prefix);
    set_retention_schedule(SetRetentionScheduleRequest) -> RetentionResponse =
        registry_content::retention::set_schedule,
        audit |_, _| "registry".into();
}
