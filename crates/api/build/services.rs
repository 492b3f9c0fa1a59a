//! Generates a client, a trait and a server for each gRPC service, named as `tonic-build` would.
//!
//! The output of `tonic-build` is slow to compile for two reasons: it instantiates tonic's whole
//! call path for each RPC, and its traits use `#[async_trait]` (ADR 104). These stubs only pass the
//! path and the message types to the crate's `grpc` module, and services use plain `async fn`.

use prost_build::{Comments, Method, Service, ServiceGenerator};

pub struct Generator;

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, output: &mut String) {
        output.push_str(&client_module(&service));
        output.push_str(&server_module(&service));
    }
}

fn client_module(service: &Service) -> String {
    let name = &service.name;
    let module = snake_case(name);
    let docs = docs(&service.comments);
    let methods: String = service.methods.iter().map(|m| client_method(service, m)).collect();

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
        (format!("IntoStreamingRequest<Message = super::{input_type}>"), "into_streaming_request")
    } else {
        (format!("IntoRequest<super::{input_type}>"), "into_request")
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

fn server_module(service: &Service) -> String {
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
                    Self {{ service, limits: Limits::default() }}
                }}

                /// Limits the size of a request message, in bytes. The default is 4 MiB.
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

    let mut response = format!("super::{output_type}");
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
    if is_stream {
        format!("tonic::Streaming<super::{message}>")
    } else {
        format!("super::{message}")
    }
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
