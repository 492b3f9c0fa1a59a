//! Declares Docker's JSON objects and their conversions to and from the cluster API's messages.

pub mod decode;
pub mod name;
pub mod value;

use std::collections::BTreeMap;

use self::decode::Result;

/// A string map, such as labels or driver options.
pub type StringMap = BTreeMap<String, String>;

/// A JSON type that corresponds to a type of the cluster API.
pub trait Mirror {
    /// The type in the cluster API.
    type Api;

    /// Converts from the cluster API.
    fn from_api(api: &Self::Api) -> Self;

    /// Converts to the cluster API. Fails if a value is invalid or not supported.
    fn into_api(self) -> Result<Self::Api>;
}

macro_rules! mirror_identically {
    ($($type:ty),*) => {$(
        impl Mirror for $type {
            type Api = Self;

            fn from_api(api: &Self) -> Self {
                api.to_owned()
            }

            fn into_api(self) -> Result<Self> {
                Ok(self)
            }
        }
    )*};
}

mirror_identically!(bool, i32, i64, u32, u64, String, StringMap);

impl<T: Mirror> Mirror for Option<T> {
    type Api = Option<T::Api>;

    fn from_api(api: &Self::Api) -> Self {
        api.as_ref().map(T::from_api)
    }

    fn into_api(self) -> Result<Self::Api> {
        self.map(T::into_api).transpose()
    }
}

impl<T: Mirror> Mirror for Vec<T> {
    type Api = Vec<T::Api>;

    fn from_api(api: &Self::Api) -> Self {
        api.iter().map(T::from_api).collect()
    }

    fn into_api(self) -> Result<Self::Api> {
        self.into_iter().map(T::into_api).collect()
    }
}

/// Declares JSON objects. A field has the form `name: Type as "Key" [omitempty],` where the last
/// two parts are optional. The key defaults to the name in PascalCase, and `omitempty` omits the
/// type's default value, as in Go.
///
/// `mirrors Message` implements [`Mirror`] field by field, so a new field in the message is a
/// compile error until it is declared here. Fields that exist only in Docker's object follow in
/// `+ { ... }`.
macro_rules! objects {
    ($(
        $(#[$meta:meta])*
        pub struct $name:ident $(mirrors $api:ty)? { $($fields:tt)* } $(+ { $($extra:tt)* })?
    )*) => {$(
        objects!(@declare $(#[$meta])* $name { $($fields)* $($($extra)*)? });
        objects!(@mirror $name [$($api)?] { $($fields)* });
    )*};
    (@declare $(#[$meta:meta])* $name:ident {
        $($(#[$attr:meta])* $field:ident: $type:ty $(as $key:literal)? $([$omit:ident])?,)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub struct $name {$(
            $(#[$attr])*
            $(#[serde(rename = $key)])?
            $(
                #[doc = concat!("Omitted if empty (`", stringify!($omit), "`).")]
                #[serde(skip_serializing_if = "crate::is_zero")]
            )?
            pub $field: $type,
        )*}
    };
    (@mirror $name:ident [] $fields:tt) => {};
    (@mirror $name:ident [$api:ty] {
        $($(#[$attr:meta])* $field:ident: $type:ty $(as $key:literal)? $([$omit:ident])?,)*
    }) => {
        impl $crate::wire::Mirror for $name {
            type Api = $api;

            #[allow(clippy::needless_update, reason = "only some objects have more fields")]
            fn from_api(api: &$api) -> Self {
                Self { $($field: <$type>::from_api(&api.$field),)* ..Self::default() }
            }

            fn into_api(self) -> $crate::wire::decode::Result<$api> {
                Ok(Self::Api { $($field: self.$field.into_api()?,)* })
            }
        }
    };
}
pub(crate) use objects;
