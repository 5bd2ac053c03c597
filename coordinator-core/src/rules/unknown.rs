//! Room in a record for the fields that a newer version wrote.

use std::collections::BTreeMap;

#[cfg(feature = "codec")]
type Value = serde_json::Value;
/// Without the codec no record is decoded, so nothing is unknown.
#[cfg(not(feature = "codec"))]
type Value = Box<std::convert::Infallible>;

/// The fields of an object that this version does not know.
pub(super) type Unknown = BTreeMap<String, Value>;

/// A value without room for unknown fields. It is written as it was read, until it is replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Verbatim<T> {
    pub(super) value: T,
    pub(super) stored: Option<Value>,
}

impl<T: PartialEq + Clone> Verbatim<T> {
    pub(super) fn get(&self) -> &T {
        &self.value
    }

    /// Returns whether the value has changed.
    pub(super) fn set(&mut self, value: &T) -> bool {
        let differs = self.value != *value;
        if differs {
            (self.value, self.stored) = (value.clone(), None);
        }
        differs
    }
}
