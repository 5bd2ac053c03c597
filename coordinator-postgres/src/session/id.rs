//! The identifier that a session adds to its statements, so that it can find them on the server (P24).

/// A random session identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SessionId(u64);

impl SessionId {
    pub(super) fn random() -> Self {
        Self(rand::random())
    }

    pub(super) fn text(self) -> String {
        format!("{:016x}", self.0)
    }

    /// Appends the comment that identifies this session. Other releases recognize its format.
    pub(super) fn tag(self, statement: &str) -> String {
        format!("{statement} {}", self.comment())
    }

    pub(super) fn comment(self) -> String {
        format!("/* coordinator v4 {:016x} */", self.0)
    }

    /// Returns a `like` pattern for this session's statements, including truncated ones.
    pub(super) fn pattern(self) -> String {
        format!("%{}%", self.comment())
    }
}
