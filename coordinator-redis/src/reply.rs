//! Reads the answers of scripts.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Refusal, StoreError};
use coordinator_core::{FencingToken, Instance};

/// An answer of a server.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    /// No value.
    Nil,
    /// An integer.
    Int(i64),
    /// A byte string.
    Bytes(Bytes),
    /// A list. A map is a list of alternating keys and values.
    Array(Vec<Value>),
    /// A simple string, like `OK`.
    Status(String),
}

/// Reads a part of an answer as the expected type.
impl Value {
    pub(crate) fn list(&self) -> Result<&[Value], StoreError> {
        match self {
            Self::Array(list) => Ok(list),
            other => Err(unexpected("a list", other)),
        }
    }

    /// A list of alternating keys and values.
    pub(crate) fn pairs(&self) -> Result<&[[Value; 2]], StoreError> {
        Ok(self.list()?.as_chunks().0)
    }

    /// A list of texts.
    pub(crate) fn texts(&self) -> Result<Vec<&str>, StoreError> {
        self.list()?.iter().map(Self::text).collect()
    }

    pub(crate) fn bytes(&self) -> Result<&Bytes, StoreError> {
        match self {
            Self::Bytes(text) => Ok(text),
            other => Err(unexpected("a text", other)),
        }
    }

    /// A number, as an integer or in decimal digits.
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
        std::str::from_utf8(self.bytes()?).map_err(|_| StoreError::unreadable("no text"))
    }

    /// An optional number; `None` for an empty text.
    pub(crate) fn maybe_number(&self) -> Result<Option<u64>, StoreError> {
        match self.bytes() {
            Ok(text) if text.is_empty() => Ok(None),
            Ok(_) | Err(_) => self.number().map(Some),
        }
    }

    pub(crate) fn token(&self) -> Result<FencingToken, StoreError> {
        self.number().map(FencingToken::new)
    }

    /// A duration in microseconds.
    pub(crate) fn span(&self) -> Result<Duration, StoreError> {
        self.number().map(Duration::from_micros)
    }

    /// An instance in hexadecimal digits; zero for an empty text.
    pub(crate) fn instance(&self) -> Result<Instance, StoreError> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(Instance::from_bytes([0; 16]));
        }
        text.parse().map_err(|_| StoreError::unreadable(text))
    }
}

/// How far a store's data has advanced. It only rises, unless the data is replaced (I7).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataVersion {
    /// When the store identity was recorded, in microseconds.
    pub(crate) birth: u64,
    /// The number of grants, renewals and heartbeats.
    pub(crate) writes: u64,
}

/// A script's own reply, and what `epilogue.lua` adds to it.
#[derive(Debug)]
pub(crate) struct ScriptReply {
    pub(crate) value: Value,
    /// Zero if the script doesn't check the store identity.
    pub(crate) version: DataVersion,
    /// How far the script found the server's clock to have stepped back.
    pub(crate) clock_step: Duration,
}

impl ScriptReply {
    pub(crate) fn parse(reply: Value) -> Result<Self, StoreError> {
        let Value::Array(mut parts) = reply else {
            return Err(unexpected("a list", &reply));
        };
        let value = parts.pop().unwrap_or(Value::Nil);
        Ok(Self {
            value,
            clock_step: part(&parts, 0)?.span()?,
            version: DataVersion {
                birth: part(&parts, 1)?.number()?,
                writes: part(&parts, 2)?.number()?,
            },
        })
    }
}

fn unexpected(wanted: &str, found: &Value) -> StoreError {
    let found: String = format!("{found:?}").chars().take(120).collect();
    StoreError::unreadable(&format!("{found}, where {wanted} was expected"))
}

/// Splits an answer into its verdict and the parts that follow. A bare text is a verdict without
/// parts.
pub(crate) fn verdict(answer: &Value) -> Result<(&str, &[Value]), StoreError> {
    match answer {
        Value::Array(list) => match list.split_first() {
            Some((verdict, rest)) => Ok((verdict.text()?, rest)),
            None => Err(StoreError::unreadable("nothing")),
        },
        other => Ok((other.text()?, &[])),
    }
}

/// The part of an answer at an index.
pub(crate) fn part(parts: &[Value], index: usize) -> Result<&Value, StoreError> {
    parts
        .get(index)
        .ok_or_else(|| StoreError::unreadable("an answer that is cut off"))
}

/// The error for a quarantine. The verdict's only part is its length in milliseconds.
pub(crate) fn quarantined(parts: &[Value]) -> StoreError {
    match part(parts, 0).and_then(Value::number) {
        Ok(milliseconds) => Refusal::Quarantined(Duration::from_millis(milliseconds)).into(),
        Err(error) => error,
    }
}

/// An instance in the scripts' notation.
pub(crate) fn hex(instance: Instance) -> String {
    format!("{:032x}", u128::from_be_bytes(instance.to_bytes()))
}

/// A duration in the scripts' notation: whole microseconds, rounded up.
pub(crate) fn microseconds(span: Duration) -> String {
    span.as_nanos().div_ceil(1_000).to_string()
}

/// An optional number in the scripts' notation.
pub(crate) fn or_empty(number: Option<impl ToString>) -> String {
    number.map(|number| number.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use coordinator_core::NUMBER_LIMIT;

    use super::*;

    #[test]
    fn numbers_come_as_such_or_in_decimal() {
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
