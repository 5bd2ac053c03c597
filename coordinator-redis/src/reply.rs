//! Parses script replies and formats script arguments.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{FencingToken, Instance};

/// A Redis reply, independent of the client library.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    /// No value.
    Nil,
    /// An integer.
    Int(i64),
    /// A byte string.
    Bytes(Bytes),
    /// An array. Maps are flattened into alternating keys and values.
    Array(Vec<Value>),
    /// A simple string, like `OK`.
    Status(String),
}

/// Typed accessors, which fail if the value has a different type.
impl Value {
    pub(crate) fn list(&self) -> Result<&[Value], StoreError> {
        match self {
            Self::Array(list) => Ok(list),
            other => Err(unexpected("a list", other)),
        }
    }

    /// Returns the key/value pairs of a flattened map.
    pub(crate) fn pairs(&self) -> Result<&[[Value; 2]], StoreError> {
        let (pairs, _) = self.list()?.as_chunks();
        Ok(pairs)
    }

    pub(crate) fn texts(&self) -> Result<Vec<&str>, StoreError> {
        self.list()?.iter().map(Self::text).collect()
    }

    pub(crate) fn bytes(&self) -> Result<&Bytes, StoreError> {
        match self {
            Self::Bytes(text) => Ok(text),
            other => Err(unexpected("a string", other)),
        }
    }

    /// Accepts an integer or a decimal string.
    pub(crate) fn number(&self) -> Result<u64, StoreError> {
        match self {
            Self::Int(number) => u64::try_from(*number).map_err(|_| unexpected("a number", self)),
            other => {
                let text = other.text()?;
                text.parse().map_err(|_| StoreError::unreadable(text))
            }
        }
    }

    pub(crate) fn text(&self) -> Result<&str, StoreError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| StoreError::unreadable("invalid UTF-8"))
    }

    /// Like [`Self::number`], but returns `None` for an empty string.
    pub(crate) fn maybe_number(&self) -> Result<Option<u64>, StoreError> {
        match self.bytes() {
            Ok(text) if text.is_empty() => Ok(None),
            Ok(_) | Err(_) => self.number().map(Some),
        }
    }

    pub(crate) fn token(&self) -> Result<FencingToken, StoreError> {
        self.number().map(FencingToken::new)
    }

    /// Parses a duration in microseconds.
    pub(crate) fn duration(&self) -> Result<Duration, StoreError> {
        self.number().map(Duration::from_micros)
    }

    /// Parses a hex instance ID. An empty string yields the all-zero instance.
    pub(crate) fn instance(&self) -> Result<Instance, StoreError> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(Instance::from_bytes([0; 16]));
        }
        text.parse().map_err(|_| StoreError::unreadable(text))
    }
}

/// The version of the store's data. It decreases only if the data is replaced (I7).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataVersion {
    /// When the store identity was recorded, in microseconds.
    pub(crate) birth: u64,
    /// The number of grants, renewals, joins, heartbeats, assignment swaps and changed settings.
    pub(crate) writes: u64,
}

/// A script's reply, with the metadata added by `lua/runner.lua`.
#[derive(Debug)]
pub(crate) struct ScriptReply {
    pub(crate) value: Value,
    /// Zero if the script doesn't check the store identity.
    pub(crate) version: DataVersion,
    /// The namespace's maximum TTL, or zero if the script doesn't check the store identity.
    pub(crate) max_ttl: Duration,
    /// Whether the store is promised to be lossless (I10).
    pub(crate) is_lossless: bool,
    /// Whether the script advanced the data version on behalf of this process.
    pub(crate) has_written: bool,
    /// The backward clock step detected by the script, or zero.
    pub(crate) clock_step: Duration,
    /// How far the token, epoch or incarnation that the script issued is ahead of the server's clock.
    pub(crate) lead: Duration,
}

impl ScriptReply {
    pub(crate) fn parse(reply: Value) -> Result<Self, StoreError> {
        let Value::Array(mut parts) = reply else {
            return Err(unexpected("a list", &reply));
        };
        let value = parts.pop().unwrap_or(Value::Nil);
        Ok(Self {
            value,
            clock_step: part(&parts, 0)?.duration()?,
            version: DataVersion {
                birth: part(&parts, 1)?.number()?,
                writes: part(&parts, 2)?.number()?,
            },
            max_ttl: Duration::from_millis(part(&parts, 3)?.number()?),
            is_lossless: part(&parts, 4)?.number()? == 1,
            has_written: part(&parts, 5)?.number()? == 1,
            lead: Duration::from_millis(part(&parts, 6)?.number()?),
        })
    }
}

fn unexpected(wanted: &str, found: &Value) -> StoreError {
    let found: String = format!("{found:?}").chars().take(120).collect();
    StoreError::unreadable(&format!("expected {wanted}, got {found}"))
}

/// Splits a reply into its leading string and the remaining values. A bare string has no remaining
/// values.
pub(crate) fn split_head(result: &Value) -> Result<(&str, &[Value]), StoreError> {
    match result {
        Value::Array(list) => match list.split_first() {
            Some((head, rest)) => Ok((head.text()?, rest)),
            None => Err(StoreError::unreadable("empty reply")),
        },
        other => Ok((other.text()?, &[])),
    }
}

/// Returns the value at `index`, or an error if the reply is too short.
pub(crate) fn part(parts: &[Value], index: usize) -> Result<&Value, StoreError> {
    parts.get(index).ok_or_else(|| StoreError::unreadable("truncated reply"))
}

/// Formats an instance as 32 hex digits.
pub(crate) fn hex(instance: Instance) -> String {
    format!("{:032x}", u128::from_be_bytes(instance.to_bytes()))
}

/// Formats a duration as whole microseconds, rounding up.
pub(crate) fn microseconds(duration: Duration) -> String {
    duration.as_nanos().div_ceil(1_000).to_string()
}

/// Formats a boolean as `1` or `0`.
pub(crate) fn flag(is_set: bool) -> Bytes {
    Bytes::from_static(if is_set { b"1" } else { b"0" })
}

/// Formats an optional number, using an empty string for `None`.
pub(crate) fn or_empty(number: Option<impl ToString>) -> String {
    number.map_or_default(|number| number.to_string())
}

#[cfg(test)]
mod tests {
    use coordinator_core::NUMBER_LIMIT;

    use super::*;

    #[test]
    fn numbers_parse_from_integers_and_strings() {
        assert_eq!(Value::Int(7).number().unwrap(), 7);
        let text = Value::Bytes(Bytes::from_static(b"9007199254740991"));
        assert_eq!(text.number().unwrap(), NUMBER_LIMIT - 1);
        let none = Value::Bytes(Bytes::new());
        assert_eq!(none.maybe_number().unwrap(), None);
        assert!(none.number().is_err());
        assert!(Value::Int(-1).number().is_err());
        assert!(Value::Nil.maybe_number().is_err());
    }

    #[test]
    fn an_instance_is_32_digits() {
        let instance = Instance::from_bytes([0xab; 16]);
        let text = Value::Bytes(hex(instance).into());
        assert_eq!(hex(instance).len(), 32);
        assert_eq!(text.instance().unwrap(), instance);
    }
}
