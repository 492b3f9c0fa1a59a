//! Tests that every field of a service spec is classified in `service_fields.txt`, and that
//! redaction agrees with that file. The fields come from the protobuf descriptors.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto};
use swarm_api::{ServiceSpec, Task};

use crate::redact::{self, Visibility};

const SAMPLE_TEXT: &[u8] = b"URL=https://user:password@example.com";

/// A line of `service_fields.txt`.
struct Class {
    /// The least visibility that shows the field.
    visibility: Visibility,
    map_key: &'static str,
}

fn classes() -> BTreeMap<&'static str, Class> {
    let mut classes = BTreeMap::new();
    for line in include_str!("service_fields.txt").lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let columns: Vec<_> = line.split_whitespace().collect();
        let visibility = match columns[1..] {
            ["public", ..] => Visibility::Names,
            ["value", ..] => Visibility::Values,
            ["redacted", ..] => Visibility::All,
            _ => panic!("invalid line in service_fields.txt: {line}"),
        };
        let class = Class { visibility, map_key: columns.get(2).copied().unwrap_or("key") };
        classes.insert(columns[0], class);
    }
    classes
}

/// One occurrence of a field in a service spec.
struct Field {
    /// Such as `ContainerSpec.image`.
    name: String,
    descriptor: FieldDescriptorProto,
    is_map: bool,
    /// The enclosing fields, starting with a field of `ServiceSpec`.
    parents: Vec<FieldDescriptorProto>,
}

impl Field {
    /// Returns a spec in which only this field has a value.
    fn sample_spec(&self, map_key: &str) -> ServiceSpec {
        let mut data = self.encode_sample(map_key);
        for parent in self.parents.iter().rev() {
            data = delimited(parent.number(), &data);
        }
        ServiceSpec::decode(data.as_slice()).unwrap()
    }

    fn encode_sample(&self, map_key: &str) -> Vec<u8> {
        let number = self.descriptor.number();
        match self.descriptor.r#type() {
            Type::Message if self.is_map => {
                let entry = [delimited(1, map_key.as_bytes()), delimited(2, SAMPLE_TEXT)];
                delimited(number, &entry.concat())
            }
            Type::Message => delimited(number, &[]),
            Type::String | Type::Bytes => delimited(number, SAMPLE_TEXT),
            Type::Float => tagged(number, WireType::ThirtyTwoBit, &1_f32.to_le_bytes()),
            Type::Double => tagged(number, WireType::SixtyFourBit, &1_f64.to_le_bytes()),
            _ => tagged(number, WireType::Varint, &[1]),
        }
    }
}

fn tagged(number: i32, wire_type: WireType, value: &[u8]) -> Vec<u8> {
    let mut data = Vec::new();
    encode_key(number.unsigned_abs(), wire_type, &mut data);
    data.extend_from_slice(value);
    data
}

fn delimited(number: i32, value: &[u8]) -> Vec<u8> {
    let mut data = Vec::new();
    encode_varint(value.len() as u64, &mut data);
    data.extend_from_slice(value);
    tagged(number, WireType::LengthDelimited, &data)
}

fn fields() -> Vec<Field> {
    let mut messages = BTreeMap::new();
    for file in swarm_api::schema::file_descriptors().file {
        if file.package() == "swarm.v1" {
            index_messages(".swarm.v1", &file.message_type, &mut messages);
        }
    }

    let mut fields = Vec::new();
    let mut pending = vec![(&messages[".swarm.v1.ServiceSpec"], Vec::new())];
    while let Some((message, parents)) = pending.pop() {
        for descriptor in &message.field {
            let nested = messages.get(descriptor.type_name());
            let is_map = nested.is_some_and(is_map_entry);
            if let Some(nested) = nested.filter(|_| !is_map) {
                let mut path = parents.clone();
                path.push(descriptor.clone());
                pending.push((nested, path));
            }

            fields.push(Field {
                name: format!("{}.{}", message.name(), descriptor.name()),
                descriptor: descriptor.clone(),
                is_map,
                parents: parents.clone(),
            });
        }
    }
    fields
}

fn index_messages(
    scope: &str,
    messages: &[DescriptorProto],
    index: &mut BTreeMap<String, DescriptorProto>,
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        index_messages(&name, &message.nested_type, index);
        index.insert(name, message.clone());
    }
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

#[test]
fn every_field_is_classified() {
    let fields = fields();
    let defined: BTreeSet<&str> = fields.iter().map(|field| field.name.as_str()).collect();
    let listed: BTreeSet<&str> = classes().into_keys().collect();

    let missing: Vec<_> = defined.difference(&listed).collect();
    assert!(
        missing.is_empty(),
        "add {missing:?} to service_fields.txt; see \"Add a spec field\" in docs/CONTRIBUTING.md"
    );
    let removed: Vec<_> = listed.difference(&defined).collect();
    assert!(removed.is_empty(), "remove {removed:?} from service_fields.txt");
}

#[test]
fn exactly_the_listed_fields_are_redacted() {
    let classes = classes();
    for field in fields() {
        let name = field.name.as_str();
        let Some(class) = classes.get(name) else { continue };

        let spec = field.sample_spec(class.map_key);
        assert_ne!(spec, ServiceSpec::default(), "{name}");
        let levels = [Visibility::Names, Visibility::Values, Visibility::All];
        assert_eq!(
            levels.into_iter().find(|level| redact::spec(&spec, *level) == spec),
            Some(class.visibility),
            "redact.rs and service_fields.txt disagree on {name}"
        );

        let mut task = Task { spec: spec.task.clone().map(Into::into), ..Task::default() };
        redact::task(&mut task, Visibility::Names);
        assert_eq!(task.spec.as_deref(), redact::spec(&spec, Visibility::Names).task.as_ref());
    }
}
