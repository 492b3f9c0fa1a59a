//! Maps the RPCs of the `Ingress` service to their handlers and audited objects.

use swarm_api::{Certificate, Service};

use crate::control::audit_resource::describe_existing;
use crate::control::{Control, acme, canary, certificate, dns_provider, route_status};

crate::control_service! {
    impl ingress_server::Ingress for Control;

    list_routes(ListRoutesRequest) -> ListRoutesResponse = route_status::list;
    list_certificates(ListCertificatesRequest) -> ListCertificatesResponse = certificate::list;
    renew_route_certificate(RenewRouteCertificateRequest) -> RenewRouteCertificateResponse =
        certificate::renew,
        audit |request, view| describe_existing::<Certificate>(view, &request.certificate);
    enable_acme(EnableAcmeRequest) -> EnableAcmeResponse = acme::enable,
        audit |_, _| "ACME account".into();
    disable_acme(DisableAcmeRequest) -> DisableAcmeResponse = acme::disable,
        audit |_, _| "ACME account".into();
    set_dns_provider(SetDnsProviderRequest) -> SetDnsProviderResponse = dns_provider::set,
        audit |request, _|
            format!("DNS provider {}", request.provider.as_ref().map_or("", |p| &p.domain));
    remove_dns_provider(RemoveDnsProviderRequest) -> RemoveDnsProviderResponse =
        dns_provider::remove,
        audit |request, _| format!("DNS provider {}", request.domain);
    get_canary(GetCanaryRequest) -> GetCanaryResponse = canary::get;
    promote_service(PromoteServiceRequest) -> PromoteServiceResponse = canary::promote,
        audit |request, view| describe_existing::<Service>(view, &request.service);
}
