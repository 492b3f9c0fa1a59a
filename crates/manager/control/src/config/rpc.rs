//! Maps the RPCs of the `Configs` service to their handlers and audited objects.

use swarm_api::Config;

use crate::audit_resource::{describe_existing, describe_new, spec_name};
use crate::{Control, config};

crate::control_service! {
    impl configs_server::Configs for Control;

    create_config(CreateConfigRequest) -> CreateConfigResponse = config::create,
        audit |request, _|
            describe_new::<Config>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    list_configs(ListConfigsRequest) -> ListConfigsResponse = config::list;
    get_config(GetConfigRequest) -> GetConfigResponse = config::get;
    update_config(UpdateConfigRequest) -> UpdateConfigResponse = config::update,
        audit |request, view| describe_existing::<Config>(view, &request.config_id);
    remove_config(RemoveConfigRequest) -> RemoveConfigResponse = config::remove,
        audit |request, view| describe_existing::<Config>(view, &request.config);
    update_config_data(UpdateConfigDataRequest) -> UpdateDataResponse = config::update_data,
        audit |request, view| describe_existing::<Config>(view, &request.config);
}
