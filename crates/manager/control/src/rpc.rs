//! Connects the gRPC services of the control API to their handlers, so that every call gets its own
//! context, names its audited object, and has its response redacted.

use std::any::Any;

use swarm_raft_store::View;
use tonic::{Request, Response};

use crate::context::ControlContext;
use crate::redact;

/// Implements a service of the control API for a struct with a field `context: ControlContext`.
///
/// ```text
/// control_service! {
///     impl ingress_server::Ingress for IngressService;
///
///     list_routes(ListRoutesRequest) -> ListRoutesResponse = route::list;
///     get_canary(GetCanaryRequest) -> GetCanaryResponse = canary::get(statuses);
///     promote_service(PromoteServiceRequest) -> PromoteServiceResponse = canary::promote,
///         audit |request, view| describe_existing::<Service>(view, &request.service);
/// }
/// ```
///
/// A handler is an `async fn(&ControlContext, Request) -> Result<Response, ApiError>`. Names in
/// parentheses are other fields of the struct, which the handler receives after the context:
/// `canary::get(&context, &self.statuses, request)`.
///
/// `audit` returns the kind and name of the object in the audit event. Compilation fails unless
/// exactly the audited RPCs have it. The calling crate must depend on `tonic` and `swarm-rpc`.
#[macro_export]
macro_rules! control_service {
    (
        impl $module:ident::$service:ident for $type:ty;
        $(
            $call:ident($request:ident) -> $response:ident =
                $($handler:ident)::+ $(($($field:ident),+))? $(, audit $describe:expr)?;
        )*
    ) => {
        impl swarm_rpc::$module::$service for $type {
            $(async fn $call(
                &self,
                request: tonic::Request<swarm_rpc::$request>,
            ) -> std::result::Result<tonic::Response<swarm_rpc::$response>, tonic::Status> {
                let context = self.context.for_request(stringify!($call), &request)?;
                $(context.set_audit_object(&request, $describe);)?

                let request = request.into_inner();
                let response = $($handler)::+(&context, $($(&self.$field,)+)? request).await?;
                Ok(context.respond(response))
            })*
        }

        // `stringify!` yields an empty string if the RPC has no `audit` clause.
        $(const _: () = assert!(
            swarm_rpc::$module::is_audited::$call != stringify!($($describe)?).is_empty(),
            concat!(stringify!($call), " must have `audit` if and only if its effect is AUDITED"),
        );)*
    };
}

impl ControlContext {
    /// Names the object of the request's audit event.
    pub fn set_audit_object<T>(&self, request: &Request<T>, describe: fn(&T, &View) -> String) {
        swarm_rpc::audit::set_object(request, |message| describe(message, &self.store.view()));
    }

    /// Returns `message` without the data that the caller may not see.
    pub fn respond<T: Any>(&self, mut message: T) -> Response<T> {
        redact::response(&mut message, self.client.as_ref());
        Response::new(message)
    }
}
