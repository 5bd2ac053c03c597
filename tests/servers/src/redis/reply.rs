//! Parses a server's replies from a stream (RESP2).

use std::io::{self, BufRead, ErrorKind};

/// A RESP2 reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A null reply.
    Nil,
    /// A status reply, such as `OK`.
    Status(String),
    /// An error reply.
    Error(String),
    /// An integer.
    Number(i64),
    /// A bulk string.
    Bytes(Vec<u8>),
    /// An array.
    List(Vec<Reply>),
}

impl Reply {
    /// Reads one complete reply.
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let mut line = String::new();
        from.read_line(&mut line)?;
        let Some(rest) = line.strip_suffix("\r\n") else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let (kind, rest) = rest.split_at_checked(1).ok_or_else(invalid_reply)?;
        match kind {
            "+" => Ok(Self::Status(rest.to_owned())),
            "-" => Ok(Self::Error(rest.to_owned())),
            ":" => rest.parse().map(Self::Number).map_err(|_| invalid_reply()),
            "$" => match length(rest)? {
                None => Ok(Self::Nil),
                Some(length) => {
                    let mut bytes = vec![0; length + 2];
                    from.read_exact(&mut bytes)?;
                    bytes.truncate(length);
                    Ok(Self::Bytes(bytes))
                }
            },
            "*" => match length(rest)? {
                None => Ok(Self::Nil),
                Some(length) => {
                    (0..length).map(|_| Self::read(from)).collect::<io::Result<_>>().map(Self::List)
                }
            },
            _ => Err(invalid_reply()),
        }
    }

    /// Returns the reply as text, or an empty string for nulls and arrays.
    pub fn text(&self) -> String {
        match self {
            Self::Nil | Self::List(_) => String::new(),
            Self::Status(text) | Self::Error(text) => text.clone(),
            Self::Number(number) => number.to_string(),
            Self::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        }
    }

    /// Returns an array's elements, or an empty slice for other replies.
    pub fn list(&self) -> &[Self] {
        match self {
            Self::List(replies) => replies,
            _ => &[],
        }
    }
}

fn length(text: &str) -> io::Result<Option<usize>> {
    match text {
        "-1" => Ok(None),
        text => text.parse().map(Some).map_err(|_| invalid_reply()),
    }
}

fn invalid_reply() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "invalid RESP2 reply")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut text: &[u8]) -> io::Result<Reply> {
        Reply::read(&mut text)
    }

    #[test]
    fn parses_every_reply_type() {
        let list = read(b"*4\r\n:-7\r\n$3\r\na\r\n\r\n$-1\r\n*0\r\n").unwrap();
        let expected = [
            Reply::Number(-7),
            Reply::Bytes(b"a\r\n".to_vec()),
            Reply::Nil,
            Reply::List(Vec::new()),
        ];
        assert_eq!(list.list(), expected);
        assert_eq!(read(b"+OK\r\n").unwrap(), Reply::Status("OK".to_owned()));
        let error = read(b"-ERR no\r\n").unwrap();
        assert_eq!(error, Reply::Error("ERR no".to_owned()));
    }

    #[test]
    fn a_truncated_or_invalid_reply_is_an_error() {
        assert!(read(b"").is_err());
        assert!(read(b"$3\r\na").is_err());
        assert!(read(b"HTTP/1.1 200 OK\r\n").is_err());
    }
}
