//! Parses the host's requests, and passes their settings to the library's builders.

use std::time::Duration;

use coordinator_node::core::__private::excerpt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Error, Kind};

#[derive(Deserialize, Clone, Copy)]
#[serde(try_from = "f64")]
pub(crate) struct Seconds(pub(crate) Duration);

impl TryFrom<f64> for Seconds {
    type Error = &'static str;

    fn try_from(seconds: f64) -> Result<Self, Self::Error> {
        // Cap durations at about 30 years, so that adding one to a clock can't overflow.
        Duration::try_from_secs_f64(seconds.min(1e9)).map(Self).map_err(|_| "must not be negative")
    }
}

impl From<Seconds> for Duration {
    fn from(seconds: Seconds) -> Self {
        seconds.0
    }
}

/// Parses a request. Errors name the offending setting.
pub(crate) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    // Going through `Value` keeps line and column numbers out of the message.
    let value: Value = serde_json::from_str(json).map_err(|_| {
        Error::new(Kind::Invalid, "text must be valid Unicode, and numbers must be finite")
    })?;
    serde_path_to_error::deserialize(value).map_err(|error| {
        let setting = error.path().iter().next_back().map_or_default(ToString::to_string);
        let problem = error
            .inner()
            .to_string()
            .replace("expected u16", "expected an integer from 1 to 65535")
            .replace("expected u32", "expected an integer from 0 to 4294967295")
            .replace("expected a nonzero usize", "expected a positive integer")
            .replace("expected f64", "expected a number");
        // Both can quote the request.
        let message = format!("{}: {}", excerpt(&setting), excerpt(&problem));
        Error::new(Kind::Invalid, message)
    })
}

/// For each listed option that is set, calls the builder method with the same name. The options
/// after the semicolon are flags, whose methods take no argument.
macro_rules! configure {
    ($builder:expr, $options:expr, $($setting:ident),* $(; $($flag:ident),*)?) => {{
        let mut builder = $builder;
        $(if let Some(value) = $options.$setting {
            builder = builder.$setting($crate::settings::Setting::value(value));
        })*
        $($(if $options.$flag == Some(true) {
            builder = builder.$flag();
        })*)?
        builder
    }};
}
pub(crate) use configure;

/// Converts an option to the type that a builder expects.
pub(crate) trait Setting<T>: Into<T> {
    fn value(self) -> T {
        self.into()
    }
}

impl Setting<Duration> for Seconds {}
impl Setting<String> for String {}
impl Setting<u32> for u32 {}
impl Setting<usize> for usize {}
