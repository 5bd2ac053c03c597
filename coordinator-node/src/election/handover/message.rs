//! Control messages and their wire format. Members ignore kinds that they don't recognize.

use coordinator_core::{Bytes, FencingToken, Instance, Key, MemberId};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ElectionMessage {
    /// Asks the leader to drain and hand off to `to`.
    HandOver { key: Key, to: MemberId },
    /// Like `HandOver`, but only applies to one term, so that it can be stored.
    HandOverTerm { key: Key, token: FencingToken, to: MemberId },
    /// Announces that `member` is campaigning with this priority.
    Candidate { key: Key, member: MemberId, priority: u32 },
    /// Asks the leader of this term to resign.
    Resign { key: Key, token: FencingToken },
    /// Asks this instance to shut down.
    Drain { instance: Instance },
    /// Asks `to` whether it can take over.
    Probe { key: Key, to: MemberId, id: u32 },
    /// Responds to the probe with this ID.
    ProbeReply { id: u32, readiness: Readiness },
}

impl ElectionMessage {
    const VERSION: u8 = 1;

    pub(crate) fn encode(&self) -> Bytes {
        let (kind, key, subject, number) = match self {
            Self::HandOver { key, to } => (1, key.as_str(), to.to_string(), 0),
            Self::Candidate { key, member, priority } => {
                (2, key.as_str(), member.to_string(), *priority)
            }
            Self::Resign { key, token } => (3, key.as_str(), token.to_string(), 0),
            Self::Drain { instance } => (4, "", instance.to_string(), 0),
            Self::Probe { key, to, id } => (5, key.as_str(), to.to_string(), *id),
            Self::ProbeReply { id, readiness } => (6, "", readiness.as_str().into(), *id),
            Self::HandOverTerm { key, token, to } => (7, key.as_str(), format!("{token} {to}"), 0),
        };

        let mut bytes = vec![Self::VERSION, kind];
        bytes.extend(number.to_be_bytes());
        // The key is length-prefixed, and the subject fills the rest of the message.
        let length = u32::try_from(key.len()).unwrap_or(u32::MAX);
        bytes.extend(length.to_be_bytes());
        bytes.extend(key.as_bytes());
        bytes.extend(subject.as_bytes());
        bytes.into()
    }

    /// Returns `None` if the message is malformed or has an unknown version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[version, kind], rest) = bytes.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let number = u32::from_be_bytes(*number);
        let (length, rest) = rest.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (key, subject) = rest.split_at_checked(length)?;
        let key = Key::from(str::from_utf8(key).ok()?);
        let subject = str::from_utf8(subject).ok()?;

        let member = MemberId::from(subject);
        match (version, kind) {
            (Self::VERSION, 1) => Some(Self::HandOver { key, to: member }),
            (Self::VERSION, 2) => Some(Self::Candidate { key, member, priority: number }),
            (Self::VERSION, 3) => Some(Self::Resign { key, token: subject.parse().ok()? }),
            (Self::VERSION, 4) => Some(Self::Drain { instance: subject.parse().ok()? }),
            (Self::VERSION, 5) => Some(Self::Probe { key, to: member, id: number }),
            (Self::VERSION, 6) => Some(Self::ProbeReply {
                id: number,
                readiness: Readiness::ALL.into_iter().find(|known| known.as_str() == subject)?,
            }),
            (Self::VERSION, 7) => {
                let (token, to) = subject.split_once(' ')?;
                Some(Self::HandOverTerm { key, token: token.parse().ok()?, to: to.into() })
            }
            _ => None,
        }
    }
}

/// Whether a member can take over an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    NotCampaigning,
    Draining,
    Disconnected,
}

impl Readiness {
    const ALL: [Self; 4] = [Self::Ready, Self::NotCampaigning, Self::Draining, Self::Disconnected];

    fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NotCampaigning => "not-campaigning",
            Self::Draining => "draining",
            Self::Disconnected => "disconnected",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let key = Key::from("g/election/é");
        let messages = [
            ElectionMessage::HandOver { key: key.clone(), to: "b".into() },
            ElectionMessage::Candidate { key, member: "ü".into(), priority: u32::MAX },
        ];
        for message in messages {
            assert_eq!(ElectionMessage::decode(&message.encode()), Some(message));
        }
    }

    #[test]
    fn malformed_messages_and_unknown_versions_are_ignored() {
        let good = ElectionMessage::HandOver { key: "k".into(), to: "b".into() }.encode();
        for length in 0..10 {
            assert_eq!(ElectionMessage::decode(&good[..length]), None);
        }
        let newer = [&[2], &good[1..]].concat();
        assert_eq!(ElectionMessage::decode(&newer), None);
        assert_eq!(ElectionMessage::decode(&[1, 1, 0, 0, 0, 0, 255, 255, 255, 255, b'x']), None);
    }
}
