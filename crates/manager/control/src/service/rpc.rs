//! Maps the RPCs of the `Services` service to their handlers and audited objects.

use swarm_api::{Service, ServiceSpec};

use crate::audit_resource::{describe_existing, describe_new, describe_services};
use crate::{Control, service};

crate::control_service! {
    impl services_server::Services for Control;

    create_service(CreateServiceRequest) -> CreateServiceResponse = service::create,
        audit |request, _| describe_new::<Service>(request.spec.as_ref().map(ServiceSpec::name));
    list_services(ListServicesRequest) -> ListServicesResponse = service::list;
    get_service(GetServiceRequest) -> GetServiceResponse = service::get;
    update_service(UpdateServiceRequest) -> UpdateServiceResponse = service::update,
        audit |request, view| describe_existing::<Service>(view, &request.service_id);
    remove_service(RemoveServiceRequest) -> RemoveServiceResponse = service::remove,
        audit |request, view| describe_existing::<Service>(view, &request.service);
    run_one_off(RunOneOffRequest) -> RunOneOffResponse = service::one_off::run,
        audit |request, view| service::one_off::describe(view, request);
    batch_update_services(BatchUpdateServicesRequest) -> BatchUpdateServicesResponse =
        service::batch_update,
        audit |request, view| describe_services(view, request);
}
