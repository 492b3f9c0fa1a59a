//! IDs whose type names the kind of their object, so that a node's ID cannot be passed as a task's.
//!
//! [`Id`] and [`IdBuf`] are a borrowed and an owned string, like `Path` and `PathBuf`. They
//! compare, sort, hash and print as their text.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use ref_cast::RefCast;

/// The borrowed ID of an object of kind `T`. The object need not exist.
///
/// Messages store IDs as strings, and have an accessor for each, such as
/// [`Task::service_id`](crate::Task::service_id).
///
/// ```compile_fail
/// use swarm_api::id::Id;
/// use swarm_api::{Node, Task};
///
/// fn drain(node: &Id<Node>) {}
///
/// drain(Task::default().service_id());
/// ```
#[derive(RefCast)]
#[repr(transparent)]
pub struct Id<T> {
    #[trivial]
    kind: PhantomData<fn() -> T>,
    text: str,
}

impl<T> Id<T> {
    /// Declares that `text` is the ID of a `T`. This is for text that enters the program, such as a
    /// field of a request or the name in a certificate.
    pub fn new(text: &str) -> &Self {
        Self::ref_cast(text)
    }

    /// Like [`Self::new`], but returns `None` for the empty string, by which protobuf means
    /// "unset".
    pub fn non_empty(text: &str) -> Option<&Self> {
        if text.is_empty() { None } else { Some(Self::new(text)) }
    }

    /// Returns the text of the ID.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl<T> Deref for Id<T> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl<T> ToOwned for Id<T> {
    type Owned = IdBuf<T>;

    fn to_owned(&self) -> IdBuf<T> {
        IdBuf::new(&self.text)
    }
}

/// The owned ID of an object of kind `T`. A map with such keys can be searched with an [`Id`].
pub struct IdBuf<T> {
    kind: PhantomData<fn() -> T>,
    text: String,
}

impl<T> IdBuf<T> {
    /// Declares that `text` is the ID of a `T`; see [`Id::new`].
    pub fn new(text: impl Into<String>) -> Self {
        Self { kind: PhantomData, text: text.into() }
    }
}

impl<T> Deref for IdBuf<T> {
    type Target = Id<T>;

    fn deref(&self) -> &Id<T> {
        Id::new(&self.text)
    }
}

impl<T> Borrow<Id<T>> for IdBuf<T> {
    fn borrow(&self) -> &Id<T> {
        self
    }
}

impl<T> Clone for IdBuf<T> {
    fn clone(&self) -> Self {
        Self::new(self.text.clone())
    }
}

/// Like [`IdBuf`], but clones share the text. This is for collections that are cloned often.
pub struct ArcId<T> {
    kind: PhantomData<fn() -> T>,
    text: Arc<str>,
}

impl<T> ArcId<T> {
    /// Borrows the ID.
    pub fn as_id(&self) -> &Id<T> {
        self
    }
}

impl<T> From<&Id<T>> for ArcId<T> {
    fn from(id: &Id<T>) -> Self {
        Self { kind: PhantomData, text: id.text.into() }
    }
}

impl<T> Deref for ArcId<T> {
    type Target = Id<T>;

    fn deref(&self) -> &Id<T> {
        Id::new(&self.text)
    }
}

impl<T> Borrow<Id<T>> for ArcId<T> {
    fn borrow(&self) -> &Id<T> {
        self
    }
}

impl<T> Clone for ArcId<T> {
    fn clone(&self) -> Self {
        Self { kind: PhantomData, text: Arc::clone(&self.text) }
    }
}

impl<T> From<&Id<T>> for String {
    fn from(id: &Id<T>) -> String {
        id.text.to_owned()
    }
}

impl<T> From<IdBuf<T>> for String {
    fn from(id: IdBuf<T>) -> String {
        id.text
    }
}

impl<T> PartialEq<&Id<T>> for IdBuf<T> {
    fn eq(&self, other: &&Id<T>) -> bool {
        self.text == other.text
    }
}

impl<T> PartialEq<IdBuf<T>> for &Id<T> {
    fn eq(&self, other: &IdBuf<T>) -> bool {
        self.text == other.text
    }
}

/// Implements the standard traits by the ID's text. Deriving them would require them of `T` too.
macro_rules! impl_by_text {
    ($type:ident) => {
        impl<T> PartialEq for $type<T> {
            fn eq(&self, other: &Self) -> bool {
                self.text == other.text
            }
        }

        impl<T> Eq for $type<T> {}

        impl<T> PartialOrd for $type<T> {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl<T> Ord for $type<T> {
            fn cmp(&self, other: &Self) -> Ordering {
                self.text.cmp(&other.text)
            }
        }

        impl<T> Hash for $type<T> {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.text.hash(state);
            }
        }

        impl<T> fmt::Display for $type<T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.text, f)
            }
        }

        impl<T> fmt::Debug for $type<T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.text, f)
            }
        }
    };
}

impl_by_text!(Id);
impl_by_text!(IdBuf);
impl_by_text!(ArcId);

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};

    use super::*;
    use crate::Node;

    #[test]
    fn owned_keys_are_found_by_borrowed_ids() {
        let ids = ["b", "a", "ab"].map(IdBuf::<Node>::new);
        let hashed = HashSet::from(ids.clone());
        let sorted = BTreeSet::from(ids);

        assert!(hashed.contains(Id::new("ab")) && sorted.contains(Id::new("ab")));
        assert!(!hashed.contains(Id::new("c")) && !sorted.contains(Id::new("c")));
        assert_eq!(format!("{sorted:?}"), r#"{"a", "ab", "b"}"#);
    }

    #[test]
    fn empty_text_is_no_id() {
        assert_eq!(Id::<Node>::non_empty(""), None);
        assert_eq!(Id::<Node>::non_empty("a"), Some(Id::new("a")));
    }
}
