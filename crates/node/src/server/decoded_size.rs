//! Charges the memory of a decoded gRPC request to its caller, before the request is decoded.
//!
//! The encoded size is not enough: an empty element of a repeated field has two bytes on the wire,
//! and can take kilobytes in memory. The estimate follows the message descriptors and is accurate
//! within a small factor.

use std::collections::HashMap;
use std::sync::LazyLock;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto};
use swarm_budget::{Account, Reservation, Tier};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

const PACKAGE: &str = ".swarm.v1";
/// Length in bytes of the gRPC message prefix: a compression flag and a big-endian length.
const PREFIX_LEN: usize = 5;
/// Maximum nesting of messages.
const MAX_DEPTH: usize = 32;
/// Inline size of a `String`, `Vec` or map in bytes, excluding its contents.
const COLLECTION_INLINE_BYTES: usize = 24;
/// Size of the largest scalar in bytes.
const SCALAR_BYTES: usize = 8;
/// Allowance for spare capacity, because a growing `Vec` doubles its capacity.
const GROWTH_FACTOR: usize = 2;

/// Protobuf wire types, which are stored in the low three bits of a field's key.
const WIRE_VARINT: usize = 0;
const WIRE_FIXED_64: usize = 1;
const WIRE_LENGTH_DELIMITED: usize = 2;
const WIRE_FIXED_32: usize = 5;

/// Message descriptors by their full names.
type Descriptors = HashMap<String, DescriptorProto>;

/// The fields of each message by number.
static SCHEMA: LazyLock<HashMap<String, HashMap<usize, FieldLayout>>> = LazyLock::new(|| {
    let mut descriptors = Descriptors::new();
    add_descriptors(&mut descriptors, PACKAGE, &swarm_rpc::schema::messages());

    let mut schema = HashMap::new();
    for (name, message) in &descriptors {
        let fields = message
            .field
            .iter()
            .map(|field| (field.number() as usize, FieldLayout::new(&descriptors, field)))
            .collect();
        schema.insert(name.clone(), fields);
    }
    schema
});

/// Properties of a message field that determine its decoded size.
struct FieldLayout {
    /// Heap bytes per element; 0 unless the field is repeated.
    element_bytes: usize,
    /// Whether one length-delimited value can hold many elements.
    is_packed: bool,
    /// Full name of a message or enum type.
    type_name: String,
}

impl FieldLayout {
    fn new(descriptors: &Descriptors, field: &FieldDescriptorProto) -> Self {
        let is_repeated = field.label() == Label::Repeated;
        let bytes = if is_repeated { value_size(descriptors, field, MAX_DEPTH) } else { 0 };
        Self {
            element_bytes: GROWTH_FACTOR * bytes,
            is_packed: !matches!(field.r#type(), Type::Message | Type::String | Type::Bytes),
            type_name: field.type_name().to_owned(),
        }
    }
}

fn add_descriptors(descriptors: &mut Descriptors, scope: &str, messages: &[DescriptorProto]) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        add_descriptors(descriptors, &name, &message.nested_type);
        descriptors.insert(name, message.clone());
    }
}

/// Returns the inline size of one value of a field, in bytes.
fn value_size(descriptors: &Descriptors, field: &FieldDescriptorProto, depth: usize) -> usize {
    if !matches!(field.r#type(), Type::Message | Type::String | Type::Bytes) {
        return SCALAR_BYTES;
    }

    let message = match descriptors.get(field.type_name()) {
        Some(message) if depth > 0 => message,
        // Strings and bytes have no descriptor. The depth limit ends recursive message types.
        _ => return COLLECTION_INLINE_BYTES,
    };

    let sizes = message.field.iter().map(|inner| match inner.label() {
        Label::Repeated => COLLECTION_INLINE_BYTES,
        Label::Optional | Label::Required => value_size(descriptors, inner, depth - 1),
    });
    sizes.sum()
}

/// Returns the request message fields for the RPC at `path`, or `None` if its service is not
/// checked.
fn request_fields(path: &str) -> Option<&'static HashMap<usize, FieldLayout>> {
    let method = swarm_rpc::schema::method(path).filter(|method| method.has_large_requests)?;
    SCHEMA.get(method.request_type)
}

/// Estimates the decoded size of all repeated field elements in bytes. Returns `None` if the
/// message is malformed.
fn estimate_decoded_size(
    fields: &HashMap<usize, FieldLayout>,
    mut data: &[u8],
    depth: usize,
) -> Option<usize> {
    let depth = depth.checked_sub(1)?;

    let mut total = 0;
    while !data.is_empty() {
        // A length delimiter is a varint, so its decoder also reads keys and integers.
        let key = prost::decode_length_delimiter(&mut data).ok()?;
        let number = key >> 3;
        let length = match key & 0b111 {
            WIRE_VARINT => {
                prost::decode_length_delimiter(&mut data).ok()?;
                0
            }
            WIRE_FIXED_64 => 8,
            WIRE_LENGTH_DELIMITED => prost::decode_length_delimiter(&mut data).ok()?,
            WIRE_FIXED_32 => 4,
            _ => return None,
        };
        let (value, remaining) = data.split_at_checked(length)?;
        data = remaining;

        let Some(field) = fields.get(&number) else { continue };
        // Each element of a packed field takes at least one byte on the wire.
        let max_elements = if field.is_packed { length.max(1) } else { 1 };
        total += field.element_bytes * max_elements;
        if let Some(nested) = SCHEMA.get(&field.type_name) {
            total += estimate_decoded_size(nested, value, depth)?;
        }
    }
    Some(total)
}

/// Reads a body that has at most one message. The caller's budget has already limited the length in
/// its prefix.
async fn read_message(mut body: Body) -> Result<Vec<u8>, Status> {
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        buffer.extend_from_slice(&data);

        // Data beyond the length in the prefix belongs to a second message.
        if let Some(&[_compressed, ref length @ ..]) = buffer.first_chunk::<PREFIX_LEN>()
            && buffer.len() - PREFIX_LEN > u32::from_be_bytes(*length) as usize
        {
            return Err(Status::invalid_argument("expected a single request message"));
        }
    }
    Ok(buffer)
}

/// Reserves the memory for decoding `request` in the budget of `account`, and returns the unchanged
/// request.
///
/// # Errors
///
/// Fails if the message is malformed or does not fit in the budget.
pub async fn reserve(
    account: &Account,
    request: Request<Body>,
) -> Result<(Request<Body>, Option<Reservation>), Status> {
    // Anonymous calls to these services are denied before they are decoded.
    let is_exempt =
        account.caller().tier == Tier::Anonymous || account.limits().request_bytes == usize::MAX;
    if is_exempt {
        return Ok((request, None));
    }
    let Some(fields) = request_fields(request.uri().path()) else { return Ok((request, None)) };

    let (head, body) = request.into_parts();
    let buffer = read_message(body).await?;
    let message = buffer.get(PREFIX_LEN..).unwrap_or_default();
    let bytes = estimate_decoded_size(fields, message, MAX_DEPTH)
        .ok_or_else(|| Status::invalid_argument("the request message is malformed"))?;
    let reservation = account.reserve_request_bytes(bytes)?;
    let body = Body::new(Full::new(Bytes::from(buffer)));
    Ok((Request::from_parts(head, body), Some(reservation)))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use swarm_api::ServiceSpec;
    use swarm_budget::{Budgets, Caller};
    use swarm_rpc::{BatchUpdateServicesRequest, CreateServiceRequest};
    use tonic::Code;

    use super::*;

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes()[..], message].concat()
    }

    /// Sends an operator's `BatchUpdateServices` request, and returns the body that its handler
    /// receives.
    async fn send(body: Vec<u8>) -> Result<Vec<u8>, Code> {
        let budgets = Budgets::with_runtime(tokio::runtime::Handle::current());
        let account = budgets.account(Caller::new(Tier::Operator, "client ci"));
        let request = Request::builder().uri("/swarm.v1.Services/BatchUpdateServices");
        let request = request.body(Body::new(Full::new(Bytes::from(body)))).unwrap();
        let (request, _) = reserve(&account, request).await.map_err(|status| status.code())?;
        Ok(read_message(request.into_body()).await.unwrap())
    }

    #[test]
    fn all_checked_methods_have_descriptors() {
        for call in swarm_rpc::schema::methods() {
            let is_checked = call.has_large_requests;
            assert_eq!(request_fields(call.path).is_some(), is_checked, "{}", call.path);
        }
    }

    #[tokio::test]
    async fn rejects_small_request_that_decodes_to_gigabytes() {
        let empty_services = [0x12_u8, 0].repeat(1_000_000);
        assert_eq!(send(framed(&empty_services)).await, Err(Code::ResourceExhausted));
        // Reject a second message and an element that overruns its parent, because the decoder
        // would read both.
        let second = [framed(&[]), framed(&empty_services)].concat();
        assert_eq!(send(second).await, Err(Code::InvalidArgument));
        assert_eq!(send(framed(&[0x12, 2, 0x0a, 2, 0x0a, 0])).await, Err(Code::InvalidArgument));
    }

    #[tokio::test]
    async fn large_stack_fits_in_budget() {
        let mut spec = ServiceSpec { priority: -1, ..ServiceSpec::default() };
        let container = spec.task.get_or_insert_default().container.get_or_insert_default();
        container.env = vec!["A=1".to_owned(); 100];
        container.mounts = vec![swarm_api::Mount::default(); 20];
        container.labels.insert("a".into(), "b".into());
        let service =
            CreateServiceRequest { spec: Some(spec), registry_auth: None, ..Default::default() };
        let request =
            BatchUpdateServicesRequest { creations: vec![service; 500], ..Default::default() };
        let body = framed(&request.encode_to_vec());
        assert_eq!(send(body.clone()).await, Ok(body));
    }
}
