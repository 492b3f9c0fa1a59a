//! Generates a client, a trait and a server for each gRPC service, named as `tonic-build` would.
//! The services of the control API share one client, `ControlClient`.
//!
//! The output of `tonic-build` is slow to compile for two reasons: it instantiates tonic's whole
//! call path for each RPC, and its traits use `#[async_trait]` (ADR 104). These stubs only pass the
//! path and the message types to the crate's `grpc` module, and services use plain `async fn`.

use prost_build::{Comments, Method, Service, ServiceGenerator};
use protox::prost_reflect::{DescriptorPool, ServiceDescriptor};

use crate::rules;

pub struct Generator {
    /// Descriptors with the custom options, which prost discards.
    pool: DescriptorPool,
    /// Client methods of the control API services that were generated so far.
    control_methods: String,
}

impl Generator {
    pub fn new(pool: DescriptorPool) -> Self {
        Self { pool, control_methods: String::new() }
    }
}

impl ServiceGenerator for Generator {
    fn generate(&mut self, mut service: Service, output: &mut String) {
        for method in &mut service.methods {
            qualify(&mut method.input_type);
            qualify(&mut method.output_type);
        }

        let methods: String = service.methods.iter().map(|m| client_method(&service, m)).collect();
        let descriptor = self.pool.get_service_by_name(&full_name(&service));

        if let Some(descriptor) = descriptor.filter(rules::is_control_api) {
            self.control_methods.push_str(&methods);
            let audit_flags = audit_module(&descriptor);
            output.push_str(&server_module(&service, "Limits::CONTROL_API", &audit_flags));
        } else {
            output.push_str(&client_module(&service.name, &docs(&service.comments), &methods));
            output.push_str(&server_module(&service, "Limits::default()", ""));
        }
    }

    fn finalize_package(&mut self, _package: &str, output: &mut String) {
        let docs = "/// Client of all services of the control API.";
        output.push_str(&client_module("Control", docs, &self.control_methods));
    }
}

/// Makes the path of a message type valid inside the generated modules.
fn qualify(rust_type: &mut String) {
    if !rust_type.starts_with("::") {
        rust_type.insert_str(0, "super::");
    }
}

/// Returns constants with which `control_service!` checks that each audited RPC names its object.
fn audit_module(service: &ServiceDescriptor) -> String {
    let mut constants = String::new();
    for method in service.methods() {
        let name = snake_case(method.name());
        constants.push_str(&format!("pub const {name}: bool = {};", rules::is_audited(&method)));
    }
    format!("#[doc(hidden)] #[allow(non_upper_case_globals)] pub mod is_audited {{ {constants} }}")
}

fn client_module(name: &str, docs: &str, methods: &str) -> String {
    let module = snake_case(name);

    format!(
        "pub mod {module}_client {{
            {docs}
            #[derive(Debug, Clone)]
            pub struct {name}Client<T>(tonic::client::Grpc<T>);

            impl<T: crate::grpc::client::Transport> {name}Client<T> {{
                pub fn new(transport: T) -> Self {{
                    Self(tonic::client::Grpc::new(transport))
                }}

                /// Limits the size of a response message, in bytes. The default is 4 MiB.
                pub fn max_decoding_message_size(self, limit: usize) -> Self {{
                    Self(self.0.max_decoding_message_size(limit))
                }}

                /// Limits the size of a request message, in bytes. There is no default limit.
                pub fn max_encoding_message_size(self, limit: usize) -> Self {{
                    Self(self.0.max_encoding_message_size(limit))
                }}

                {methods}
            }}
        }}"
    )
}

fn client_method(service: &Service, method: &Method) -> String {
    let Method { name, input_type, output_type, .. } = method;
    let docs = docs(&method.comments);
    let path = path(service, method);
    let kind = kind(method);

    let (request, convert) = if method.client_streaming {
        (format!("IntoStreamingRequest<Message = {input_type}>"), "into_streaming_request")
    } else {
        (format!("IntoRequest<{input_type}>"), "into_request")
    };
    let response = received_type(output_type, method.server_streaming);

    format!(
        "{docs}
        pub async fn {name}(&mut self, request: impl tonic::{request})
            -> Result<tonic::Response<{response}>, tonic::Status>
        {{
            crate::grpc::client::{kind}(&mut self.0, {path:?}, request.{convert}()).await
        }}"
    )
}

fn server_module(service: &Service, limits: &str, extra_items: &str) -> String {
    let name = &service.name;
    let full_name = full_name(service);
    let module = snake_case(name);
    let docs = docs(&service.comments);
    let methods: String = service.methods.iter().map(trait_method).collect();
    let routes: String = service.methods.iter().map(|m| route(service, m)).collect();

    format!(
        "pub mod {module}_server {{
            use std::sync::Arc;
            use std::task::{{Context, Poll}};

            use crate::grpc::server::{{self, HttpFuture, HttpRequest, HttpResponse, Limits}};

            {extra_items}

            {docs}
            pub trait {name}: Send + Sync + 'static {{
                {methods}
            }}

            #[derive(Debug)]
            pub struct {name}Server<T> {{
                service: Arc<T>,
                limits: Limits,
            }}

            impl<T> {name}Server<T> {{
                pub fn new(service: T) -> Self {{
                    Self::from_arc(Arc::new(service))
                }}

                pub fn from_arc(service: Arc<T>) -> Self {{
                    Self {{ service, limits: {limits} }}
                }}

                /// Limits the size of a request message, in bytes. The default is 4 MiB, or 8 MiB
                /// in the control API.
                pub fn max_decoding_message_size(mut self, limit: usize) -> Self {{
                    self.limits.request = Some(limit);
                    self
                }}

                /// Limits the size of a response message, in bytes. There is no default limit.
                pub fn max_encoding_message_size(mut self, limit: usize) -> Self {{
                    self.limits.response = Some(limit);
                    self
                }}
            }}

            impl<T> Clone for {name}Server<T> {{
                fn clone(&self) -> Self {{
                    Self {{ service: self.service.clone(), limits: self.limits }}
                }}
            }}

            impl<T> tonic::server::NamedService for {name}Server<T> {{
                const NAME: &'static str = {full_name:?};
            }}

            impl<T: {name}> tower::Service<HttpRequest> for {name}Server<T> {{
                type Response = HttpResponse;
                type Error = std::convert::Infallible;
                type Future = HttpFuture;

                fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {{
                    Poll::Ready(Ok(()))
                }}

                fn call(&mut self, request: HttpRequest) -> HttpFuture {{
                    let service = self.service.clone();
                    match request.uri().path() {{
                        {routes}
                        _ => server::unknown_method(),
                    }}
                }}
            }}
        }}"
    )
}

fn trait_method(method: &Method) -> String {
    let Method { name, proto_name, input_type, output_type, .. } = method;
    let docs = docs(&method.comments);
    let request = received_type(input_type, method.client_streaming);

    let mut response = output_type.clone();
    let mut stream_type = String::new();
    if method.server_streaming {
        stream_type = format!("type {proto_name}Stream: server::ResponseStream<{response}>;");
        response = format!("Self::{proto_name}Stream");
    }

    format!(
        "{stream_type}
        {docs}
        fn {name}(&self, request: tonic::Request<{request}>)
            -> impl Future<Output = Result<tonic::Response<{response}>, tonic::Status>> + Send;"
    )
}

/// Returns the `match` arm that passes a request to its method.
fn route(service: &Service, method: &Method) -> String {
    let name = &method.name;
    let path = path(service, method);
    let kind = kind(method);

    format!(
        "{path:?} => server::{kind}(self.limits, request, service, |service, request| {{
            Box::pin(async move {{ T::{name}(&service, request).await }})
        }}),"
    )
}

/// Returns the name of the function in `grpc::client` and `grpc::server` that handles a method.
fn kind(method: &Method) -> &'static str {
    match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_streaming",
        (true, false) => "client_streaming",
        (true, true) => "streaming",
    }
}

fn received_type(message: &str, is_stream: bool) -> String {
    if is_stream { format!("tonic::Streaming<{message}>") } else { message.to_owned() }
}

fn full_name(service: &Service) -> String {
    format!("{}.{}", service.package, service.proto_name)
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}/{}", full_name(service), method.proto_name)
}

fn docs(comments: &Comments) -> String {
    let mut text = String::new();
    comments.append_with_indent(0, &mut text);
    text
}

fn snake_case(name: &str) -> String {
    let mut result = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !result.is_empty() {
            result.push('_');
        }
        result.push(letter.to_ascii_lowercase());
    }
    result
}
