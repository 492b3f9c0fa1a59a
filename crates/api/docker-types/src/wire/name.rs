//! Enum values, which Docker represents by name. Names are case-insensitive, and an empty name
//! selects the default.

use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Mirror;
use super::decode::{DecodeError, Result};

/// An enum whose values have names in Docker's JSON.
pub trait Named: Copy + 'static {
    /// All values. The first is the default.
    const ALL: &'static [Self];

    /// Returns the name of this value.
    fn name(self) -> &'static str;
}

/// An enum value that is serialized as its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Name<E>(pub E);

impl<E: Named> Serialize for Name<E> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

impl<'de, E: Named> Deserialize<'de> for Name<E> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let choices: Vec<_> = E::ALL.iter().map(|value| (value.name(), Self(*value))).collect();
        find(&String::deserialize(deserializer)?, &choices)
    }
}

impl<E: Default + Into<i32> + TryFrom<i32>> Mirror for Name<E> {
    type Api = i32;

    fn from_api(api: &i32) -> Self {
        Self(E::try_from(*api).unwrap_or_default())
    }

    fn into_api(self) -> Result<i32> {
        Ok(self.0.into())
    }
}

/// Returns the choice named `text`, or the first choice if `text` is empty. `path` names the field
/// in the error.
pub fn choose<T: Copy>(path: &str, text: &str, choices: &[(&str, T)]) -> Result<T> {
    find(text, choices).map_err(|error: DecodeError| error.within(path))
}

fn find<T: Copy, E: Error>(text: &str, choices: &[(&str, T)]) -> Result<T, E> {
    for (name, value) in choices {
        if text.is_empty() || text.eq_ignore_ascii_case(name) {
            return Ok(*value);
        }
    }

    let names: Vec<&str> =
        choices.iter().map(|(name, _)| *name).filter(|name| !name.is_empty()).collect();
    Err(E::invalid_value(Unexpected::Str(text), &names.join(" or ").as_str()))
}

/// Implements [`Named`] for enums. `as function` also defines a public function that returns the
/// name of a value.
macro_rules! names {
    ($($type:ty $(as $function:ident)? { $($variant:ident => $name:literal),* $(,)? })*) => {$(
        impl $crate::wire::name::Named for $type {
            const ALL: &'static [Self] = &[$(Self::$variant),*];

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
        $(
            /// Returns the name of the value in Docker's JSON.
            pub fn $function(value: $type) -> &'static str {
                $crate::wire::name::Named::name(value)
            }
        )?
    )*};
}
pub(crate) use names;
