//! Field-level comparison of specs. The comparison follows the protobuf descriptors, so it covers
//! new fields automatically.

mod merge;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};
use swarm_api::text::{duration, sanitize};
use swarm_api::{ConfigSpec, FieldChange, NetworkSpec, SecretSpec, ServiceSpec, schema, time};

pub use merge::apply_changes;

/// Path prefix of a service's environment variables, which are compared by name.
const ENV_PREFIX: &str = "task.container.env.";
/// Maximum length of a reported value, in bytes.
const MAX_VALUE_BYTES: usize = 512;
const DURATION_TYPE: &str = ".google.protobuf.Duration";
/// Messages whose presence has an effect even if all of their fields are unset.
const FLAG_TYPES: [&str; 2] = [".swarm.v1.HttpMaintenance", ".swarm.v1.NetworkRules"];

/// A spec that [`diff`] can compare.
pub trait Spec: Message + Sized {
    /// Fully qualified protobuf name.
    const TYPE_NAME: &'static str;
}

macro_rules! impl_spec {
    ($($type:ident),*) => {
        $(impl Spec for $type {
            const TYPE_NAME: &'static str = concat!(".swarm.v1.", stringify!($type));
        })*
    };
}

impl_spec!(ServiceSpec, NetworkSpec, SecretSpec, ConfigSpec);

/// Returns the fields that differ, sorted by path. Fields of type `bytes` are not compared.
pub fn diff<S: Spec>(before: &S, after: &S) -> Vec<FieldChange> {
    let before = Fields::of(before);
    let after = Fields::of(after);
    let paths: BTreeSet<&String> = before.values.keys().chain(after.values.keys()).collect();

    let mut changes = Vec::new();
    for path in paths {
        if before.values.get(path) != after.values.get(path) {
            changes.push(FieldChange {
                path: path.clone(),
                before: before.display(path),
                after: after.display(path),
            });
        }
    }
    changes
}

/// Message and enum descriptors by fully qualified name.
#[derive(Default)]
struct Schema {
    messages: HashMap<String, DescriptorProto>,
    enums: HashMap<String, EnumDescriptorProto>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut schema = Schema::default();
    for file in schema::file_descriptors().file {
        schema.add(&format!(".{}", file.package()), &file.message_type, &file.enum_type);
    }
    schema
});

impl Schema {
    fn add(&mut self, scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) {
        self.enums.extend(enums.iter().map(|e| (format!("{scope}.{}", e.name()), e.clone())));
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add(&name, &message.nested_type, &message.enum_type);
            self.messages.insert(name, message.clone());
        }
    }
}

/// An encoded field value. Numbers use `number`, and length-delimited values use `bytes`.
#[derive(Clone, Copy, Default)]
struct Encoded<'a> {
    number: u64,
    bytes: &'a [u8],
    /// The whole field, including its key.
    raw: &'a [u8],
}

/// Splits an encoded message into its values, keyed by field number.
fn split(mut data: &[u8]) -> Option<BTreeMap<u32, Vec<Encoded<'_>>>> {
    let mut fields = BTreeMap::<u32, Vec<Encoded<'_>>>::new();
    while !data.is_empty() {
        let start = data;
        let (tag, wire_type) = decode_key(&mut data).ok()?;
        let mut value = Encoded::default();
        let length = match wire_type {
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut data).ok()?).ok()?,
            _ => {
                value.number = decode_varint(&mut data).ok()?;
                0
            }
        };

        (value.bytes, data) = data.split_at_checked(length)?;
        value.raw = &start[..start.len() - data.len()];
        fields.entry(tag).or_default().push(value);
    }
    Some(fields)
}

/// The scalar fields of a message, keyed by path.
#[derive(Default)]
struct Fields {
    values: BTreeMap<String, String>,
    /// Zero values, which the encoding omits.
    defaults: BTreeMap<String, String>,
}

impl Fields {
    fn of<S: Spec>(spec: &S) -> Self {
        let mut fields = Self::default();
        fields.add_message("", S::TYPE_NAME, &spec.encode_to_vec());
        fields
    }

    fn display(&self, path: &str) -> Option<String> {
        let mut text = self.values.get(path).or_else(|| self.defaults.get(path))?.clone();
        sanitize::truncate_middle(&mut text, MAX_VALUE_BYTES);
        Some(text)
    }

    fn add_message(&mut self, prefix: &str, type_name: &str, data: &[u8]) {
        let Some(message) = SCHEMA.messages.get(type_name) else { return };
        let Some(encoded) = split(data) else { return };

        for field in message.field.iter().filter(|field| field.r#type() != Type::Bytes) {
            let path = format!("{prefix}{}", field.name());
            let is_repeated = field.label() == Label::Repeated;
            let has_zero_value = !is_repeated
                && field.oneof_index.is_none()
                && !matches!(field.r#type(), Type::Message | Type::String);

            match encoded.get(&field.number().unsigned_abs()).map(Vec::as_slice) {
                Some(items) if is_repeated => self.add_list(&path, field, items),
                Some([.., value]) => self.add_value(path, field, *value),
                _ if has_zero_value => {
                    self.defaults.insert(path, format_scalar(field, Encoded::default()));
                }
                _ => {}
            }
        }
    }

    fn add_value(&mut self, path: String, field: &FieldDescriptorProto, value: Encoded<'_>) {
        if FLAG_TYPES.contains(&field.type_name()) {
            self.values.insert(path.clone(), true.to_string());
        }
        if field.r#type() == Type::Message && field.type_name() != DURATION_TYPE {
            self.add_message(&format!("{path}."), field.type_name(), value.bytes);
        } else {
            self.values.insert(path, format_scalar(field, value));
        }
    }

    fn add_list(&mut self, path: &str, field: &FieldDescriptorProto, items: &[Encoded<'_>]) {
        match SCHEMA.messages.get(field.type_name()) {
            Some(entry) if entry.options.iter().any(|options| options.map_entry()) => {
                self.add_map(path, entry, items)
            }
            Some(_) => {
                for (index, item) in items.iter().enumerate() {
                    self.add_value(format!("{path}[{index}]"), field, *item);
                }
            }
            None => self.add_scalars(path, field, items),
        }
    }

    /// Adds a map, which protobuf encodes as a list of messages with the key in field 1 and the
    /// value in field 2.
    fn add_map(&mut self, path: &str, entry_type: &DescriptorProto, items: &[Encoded<'_>]) {
        let [key_field, value_field] = entry_type.field.as_slice() else { return };
        for entry in items.iter().filter_map(|item| split(item.bytes)) {
            let [key, value] = [1, 2].map(|tag| {
                entry.get(&tag).and_then(|values| values.last().copied()).unwrap_or_default()
            });
            let key = format_scalar(key_field, key);
            self.add_value(format!("{path}.{key}"), value_field, value);
        }
    }

    /// Adds a list of scalars as one value. Only environment variables get one value per name.
    fn add_scalars(&mut self, path: &str, field: &FieldDescriptorProto, items: &[Encoded<'_>]) {
        let texts: Vec<String> = items.iter().map(|item| format_scalar(field, *item)).collect();
        if ENV_PREFIX.strip_suffix('.') != Some(path) {
            self.values.insert(path.to_owned(), format!("{texts:?}"));
            return;
        }

        for text in &texts {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            self.values.insert(format!("{ENV_PREFIX}{name}"), value.to_owned());
        }
    }
}

fn format_scalar(
    field: &FieldDescriptorProto,
    Encoded { number, bytes, .. }: Encoded<'_>,
) -> String {
    match field.r#type() {
        Type::String => String::from_utf8_lossy(bytes).into_owned(),
        Type::Bool => (number != 0).to_string(),
        Type::Int32 | Type::Int64 => number.cast_signed().to_string(),
        Type::Float => f32::from_le_bytes(bytes.try_into().unwrap_or_default()).to_string(),
        Type::Double => f64::from_le_bytes(bytes.try_into().unwrap_or_default()).to_string(),
        Type::Message => {
            let decoded = prost_types::Duration::decode(bytes).unwrap_or_default();
            duration::format(time::to_std(&decoded))
        }
        Type::Enum => {
            let mut values = SCHEMA.enums.get(field.type_name()).into_iter().flat_map(|e| &e.value);
            match values.find(|value| i64::from(value.number()) == number.cast_signed()) {
                Some(value) => value.name().to_lowercase(),
                None => number.to_string(),
            }
        }
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use swarm_api::service_spec::Mode;
    use swarm_api::{Mount, ReplicatedMode, Userns};

    fn lines<S: Spec>(before: &S, after: &S) -> Vec<String> {
        let text = |value: Option<String>| value.unwrap_or_else(|| "-".into());
        let line = |c: FieldChange| format!("{} {} {}", c.path, text(c.before), text(c.after));
        diff(before, after).into_iter().map(line).collect()
    }

    #[test]
    fn reports_each_changed_field() {
        let replicas = |replicas| Some(Mode::Replicated(ReplicatedMode { replicas }));
        let mut before = ServiceSpec { mode: replicas(2), ..ServiceSpec::default() };
        let container = before.task.get_or_insert_default().container.get_or_insert_default();
        container.env = vec!["A=1".into(), "B=2".into()];
        let mut after = ServiceSpec { mode: replicas(0), priority: -1, ..before.clone() };
        let container = after.task.get_or_insert_default().container.get_or_insert_default();
        container.env = vec!["B=2".into(), "C=x=y".into()];
        container.args = vec!["a b".into()];
        container.labels.insert("tier".into(), "db".into());
        container.mounts.push(Mount { target: "/data".into(), ..Mount::default() });
        container.stop_grace_period = Some(time::to_proto(Duration::from_secs(90)));
        container.set_userns(Userns::Private);
        let expected = [
            "priority 0 -1",
            "replicated.replicas 2 0",
            "task.container.args - [\"a b\"]",
            "task.container.env.A 1 -",
            "task.container.env.C - x=y",
            "task.container.labels.tier - db",
            "task.container.mounts[0].target - /data",
            "task.container.stop_grace_period - 1m30s",
            "task.container.userns userns_default userns_private",
        ];
        assert_eq!(lines(&before, &after), expected);
        assert!(lines(&after, &after).is_empty());
    }

    #[test]
    fn reports_maintenance_without_a_page() {
        let [before, after] = ["a.test", "a.test,maintenance=true"].map(|text| ServiceSpec {
            routes: vec![crate::route::parse(text).unwrap()],
            ..ServiceSpec::default()
        });
        assert_eq!(lines(&before, &after), ["routes[0].middleware.maintenance - true"]);
    }

    #[test]
    fn never_compares_data() {
        let secret = |data: &str| SecretSpec { data: data.into(), ..SecretSpec::default() };
        assert!(lines(&secret("one"), &secret("two")).is_empty());
    }
}
