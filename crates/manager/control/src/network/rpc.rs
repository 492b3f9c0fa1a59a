//! Maps the RPCs of the `Networks` service to their handlers and audited objects.

use swarm_api::Network;

use crate::audit_resource::{describe_existing, describe_new, spec_name};
use crate::{Control, network};

crate::control_service! {
    impl networks_server::Networks for Control;

    create_network(CreateNetworkRequest) -> CreateNetworkResponse = network::create,
        audit |request, _|
            describe_new::<Network>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    list_networks(ListNetworksRequest) -> ListNetworksResponse = network::list;
    get_network(GetNetworkRequest) -> GetNetworkResponse = network::get;
    update_network(UpdateNetworkRequest) -> UpdateNetworkResponse = network::update,
        audit |request, view| describe_existing::<Network>(view, &request.network_id);
    get_address_usage(GetAddressUsageRequest) -> GetAddressUsageResponse = network::usage;
    remove_network(RemoveNetworkRequest) -> RemoveNetworkResponse = network::remove,
        audit |request, view| describe_existing::<Network>(view, &request.network);
}
