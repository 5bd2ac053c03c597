//! Command parsing.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use coordinator_node::BoxError;

/// A command, such as `lead scheduler ttl=1000`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Command {
    words: Vec<String>,
    settings: BTreeMap<String, String>,
}

impl Command {
    pub(crate) fn parse(line: &str) -> Self {
        let mut command = Self::default();
        for word in line.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) => {
                    command.settings.insert(name.to_owned(), value.to_owned());
                }
                None => command.words.push(word.to_owned()),
            }
        }
        command
    }

    /// Returns the first word, which names the command.
    pub(crate) fn verb(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// Returns the second word, which names the lease, keyspace or topic.
    pub(crate) fn subject(&self) -> Result<&str, BoxError> {
        let subject = self.words.get(1).map(String::as_str);
        subject.ok_or_else(|| format!("`{}` requires a name", self.verb()).into())
    }

    /// Returns the number after the subject.
    pub(crate) fn count<T: FromStr>(&self) -> Result<T, BoxError> {
        let count = self.words.get(2).and_then(|word| word.parse().ok());
        count.ok_or_else(|| format!("`{}` requires a count", self.verb()).into())
    }

    /// Returns a setting's value.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Parses a numeric setting.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, BoxError> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        let number = text.parse().map_err(|_| format!("invalid value `{text}` for `{name}`"))?;
        Ok(Some(number))
    }

    /// Parses a setting as a duration in milliseconds.
    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>, BoxError> {
        Ok(self.number(name)?.map(Duration::from_millis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_words_and_settings() {
        let command = Command::parse("publish news 12 size=3");
        assert_eq!((command.verb(), command.subject().ok()), ("publish", Some("news")));
        assert_eq!(command.count::<u64>().ok(), Some(12));
        assert_eq!(command.number::<u64>("size").ok(), Some(Some(3)));
        assert_eq!(command.duration("every").ok(), Some(None));
        assert!(command.count::<u8>().is_ok() && command.number::<u8>("size").is_ok());
        let bad = Command::parse("lead x ttl=long").duration("ttl");
        assert_eq!(
            bad.expect_err("`long` should not parse").to_string(),
            "invalid value `long` for `ttl`"
        );
    }
}
