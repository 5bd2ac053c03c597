//! Splits SQL into tokens, so that it can be compared without comments, whitespace or case.

use std::ops::Range;

const OPERATOR_CHARACTERS: &str = "+-*/<>=~!@#%^&|`?:";

/// A word, an operator, a punctuation mark, or a whole quoted string or identifier.
#[derive(Debug)]
pub(crate) struct Token {
    /// In lower case, unless it is quoted.
    pub(crate) text: String,
    /// The token's position in the source.
    pub(crate) span: Range<usize>,
}

pub(crate) fn tokens(sql: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = sql.trim_start();
    while !rest.is_empty() {
        let start = sql.len() - rest.len();
        let Some(length) = first_length(rest) else {
            let line = rest.lines().next().unwrap_or_default();
            return Err(format!("unterminated quote or comment at `{line}`"));
        };
        let text = &rest[..length];
        if !starts_comment(text) {
            let text = if text.ends_with(['\'', '"', '$']) {
                text.to_owned()
            } else {
                text.to_ascii_lowercase()
            };
            let span = start..start + length;
            tokens.push(Token { text, span });
        }
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

/// Returns the tokens of a function definition, with its body replaced by the body's own tokens.
/// Every other dollar-quoted string is a literal, and stays whole.
pub(crate) fn normalize(definition: &str) -> Result<Vec<String>, String> {
    let mut normalized: Vec<String> = Vec::new();
    for token in tokens(definition)? {
        let follows_as = normalized.last().is_some_and(|last| last == "as");
        match dollar_quoted(&token.text) {
            Some(body) if follows_as => {
                normalized.push("$$".to_owned());
                normalized.extend(tokens(body)?.into_iter().map(|token| token.text));
                normalized.push("$$".to_owned());
            }
            _ => normalized.push(token.text),
        }
    }
    Ok(normalized)
}

/// Returns the contents of the dollar-quoted string at the start of `sql`.
pub(crate) fn dollar_quoted(sql: &str) -> Option<&str> {
    let tag = dollar_tag(sql)?;
    Some(sql[tag.len()..].split_once(tag)?.0)
}

/// Returns the length of the first token or comment, or `None` if it is unterminated.
fn first_length(sql: &str) -> Option<usize> {
    if let Some(tag) = dollar_tag(sql) {
        return Some(dollar_quoted(sql)?.len() + 2 * tag.len());
    }
    match sql.as_bytes() {
        [b'-', b'-', ..] => Some(sql.find('\n').unwrap_or(sql.len())),
        [b'/', b'*', ..] => block_comment_length(sql),
        [b'\'' | b'"', ..] => quoted_length(sql, false),
        [b'e' | b'E', b'\'', ..] => Some(1 + quoted_length(&sql[1..], true)?),
        _ if sql.starts_with(is_word) => Some(sql.find(|c| !is_word(c)).unwrap_or(sql.len())),
        _ => Some(operator_length(sql).max(1)),
    }
}

/// Braces count as letters, which makes `{schema}` one word.
fn is_word(character: char) -> bool {
    matches!(character, 'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '$' | '{' | '}' | '\u{80}'..)
}

fn starts_comment(sql: &str) -> bool {
    sql.starts_with("--") || sql.starts_with("/*")
}

fn dollar_tag(sql: &str) -> Option<&str> {
    let (name, _) = sql.strip_prefix('$')?.split_once('$')?;
    let is_parameter = name.starts_with(|c: char| c.is_ascii_digit());
    (!is_parameter && name.chars().all(is_word)).then(|| &sql[..name.len() + 2])
}

/// Block comments nest.
fn block_comment_length(sql: &str) -> Option<usize> {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 {
        match sql.as_bytes().get(at..at + 2)? {
            b"/*" => (depth, at) = (depth + 1, at + 2),
            b"*/" => (depth, at) = (depth - 1, at + 2),
            _ => at += 1,
        }
    }
    Some(at)
}

fn quoted_length(sql: &str, has_escapes: bool) -> Option<usize> {
    let bytes = sql.as_bytes();
    let (quote, mut at) = (bytes[0], 1);
    loop {
        match *bytes.get(at)? {
            b'\\' if has_escapes => at += 2,
            byte if byte != quote => at += 1,
            _ if bytes.get(at + 1) == Some(&quote) => at += 2,
            _ => return Some(at + 1),
        }
    }
}

/// Follows the Postgres rule that splits `=-` into two operators, but not `@-`.
fn operator_length(sql: &str) -> usize {
    let end = sql
        .char_indices()
        .find(|&(at, c)| !OPERATOR_CHARACTERS.contains(c) || starts_comment(&sql[at..]));
    let operator = &sql[..end.map_or(sql.len(), |(at, _)| at)];
    if operator.contains(|c| "~!@#%^&|`?".contains(c)) {
        operator.len()
    } else {
        operator.trim_end_matches(['+', '-']).len()
    }
}
