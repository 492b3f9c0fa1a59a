//! YAML document tree with a source position for every key and value.

use crate::diagnostic::Position;

/// Estimated memory overhead per node in bytes, excluding its text.
pub const NODE_OVERHEAD_BYTES: usize = 128;

/// Strategy for merging a value with the value from an earlier file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MergeMode {
    /// Apply the default merge rules for the key.
    #[default]
    Merge,
    /// `!override`: replace the earlier value.
    Override,
    /// `!reset`: remove the key.
    Reset,
}

/// A value with its source position.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    pub value: Value,
    pub position: Position,
    pub merge_mode: MergeMode,
}

/// A YAML value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Scalar(Scalar),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

/// A scalar value. Stored as a string because its type depends on the key.
#[derive(Debug, Clone, PartialEq)]
pub struct Scalar {
    pub text: String,
    /// Whether the scalar is quoted, a block scalar or tagged as a string. If so, `0440` is a
    /// string, not a number.
    pub quoted: bool,
}

/// A map entry with the source position of its key. Keys are unique within a map.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub key: String,
    pub position: Position,
    pub node: Node,
}

impl Entry {
    /// Creates an entry that uses the position of `node` as the key position.
    pub fn new(key: impl Into<String>, node: Node) -> Self {
        Self { key: key.into(), position: node.position.clone(), node }
    }

    fn memory_bytes(&self) -> usize {
        NODE_OVERHEAD_BYTES + self.key.len() + self.node.memory_bytes()
    }
}

impl Node {
    pub fn new(value: Value, position: &Position) -> Self {
        Self { value, position: position.clone(), merge_mode: MergeMode::default() }
    }

    /// Creates a quoted scalar.
    pub fn quoted(quoted: impl Into<String>, position: &Position) -> Self {
        Self::new(Value::Scalar(Scalar { text: quoted.into(), quoted: true }), position)
    }

    /// Creates an unquoted scalar, such as a number or boolean.
    pub fn unquoted(text: impl ToString, position: &Position) -> Self {
        Self::new(Value::Scalar(Scalar { text: text.to_string(), quoted: false }), position)
    }

    pub fn is_null(&self) -> bool {
        self.value == Value::Null
    }

    /// Returns the scalar text, or `None` if this node is not a scalar.
    pub fn scalar(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar(scalar) => Some(&scalar.text),
            _ => None,
        }
    }

    /// Returns the value for `key`, or `None` if the key is missing or this node is not a map.
    pub fn get(&self, key: &str) -> Option<&Node> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|e| e.key == key).map(|e| &e.node),
            _ => None,
        }
    }

    /// Mutable version of [`Self::get`].
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        self.entries_mut().iter_mut().find(|e| e.key == key).map(|e| &mut e.node)
    }

    /// Returns the map entries, or an empty slice if this node is not a map.
    pub fn entries_mut(&mut self) -> &mut [Entry] {
        match &mut self.value {
            Value::Map(entries) => entries,
            _ => &mut [],
        }
    }

    /// Returns the entries of the map under `key`, or an empty slice if there is none.
    pub fn children_mut(&mut self, key: &str) -> &mut [Entry] {
        self.get_mut(key).map(Self::entries_mut).unwrap_or_default()
    }

    /// Removes and returns the value for `key`.
    pub fn remove(&mut self, key: &str) -> Option<Node> {
        let Value::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|entry| entry.key == key)?;
        Some(entries.remove(index).node)
    }

    /// Appends an entry with a new key, if this node is a map.
    pub fn push(&mut self, entry: Entry) {
        if let Value::Map(entries) = &mut self.value {
            entries.push(entry);
        }
    }

    /// Returns the estimated memory use of the tree.
    pub fn memory_bytes(&self) -> usize {
        let content_bytes: usize = match &self.value {
            Value::Null => 0,
            Value::Scalar(scalar) => scalar.text.len(),
            Value::List(items) => items.iter().map(Self::memory_bytes).sum(),
            Value::Map(entries) => entries.iter().map(Entry::memory_bytes).sum(),
        };
        NODE_OVERHEAD_BYTES + content_bytes
    }

    /// Discards the values that are tagged `!reset`, which are only placeholders. Map entries keep
    /// their key and tag.
    pub fn clear_reset_values(&mut self) {
        match &mut self.value {
            Value::Map(entries) => {
                for Entry { node, .. } in entries {
                    match node.merge_mode {
                        MergeMode::Reset => node.value = Value::Null,
                        _ => node.clear_reset_values(),
                    }
                }
            }
            Value::List(items) => {
                items.retain(|item| item.merge_mode != MergeMode::Reset);
                for item in items {
                    item.clear_reset_values();
                }
            }
            Value::Null | Value::Scalar(_) => {}
        }
    }

    /// Removes the `!reset` entries and the `!override` tags, after they have taken effect.
    pub fn remove_tags(&mut self) {
        self.merge_mode = MergeMode::Merge;
        match &mut self.value {
            Value::Map(entries) => {
                entries.retain(|entry| entry.node.merge_mode != MergeMode::Reset);
                for entry in entries {
                    entry.node.remove_tags();
                }
            }
            Value::List(items) => {
                for item in items {
                    item.remove_tags();
                }
            }
            Value::Null | Value::Scalar(_) => {}
        }
    }

    /// Describes the value type for error messages.
    pub fn type_description(&self) -> &'static str {
        match &self.value {
            Value::Null => "null",
            Value::Scalar(_) => "a scalar",
            Value::List(_) => "a list",
            Value::Map(_) => "a map",
        }
    }
}
