//! Closes connections cleanly. Otherwise, the server logs a warning for each one, and counts it in
//! `Aborted_clients`.

use std::ops::{Deref, DerefMut};

use coordinator_backend_kit::__private::poll_once;
use sqlx::{Connection as _, MySqlConnection};

/// A connection that sends `COM_QUIT` when it is dropped.
pub(crate) struct Connection(Option<MySqlConnection>);

impl Connection {
    pub(crate) fn new(connection: MySqlConnection) -> Self {
        Self(Some(connection))
    }
}

#[expect(clippy::expect_used, reason = "the option is only empty during `drop`")]
impl Deref for Connection {
    type Target = MySqlConnection;

    fn deref(&self) -> &MySqlConnection {
        self.0.as_ref().expect("only `drop` takes the connection")
    }
}

#[expect(clippy::expect_used, reason = "the option is only empty during `drop`")]
impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut MySqlConnection {
        self.0.as_mut().expect("only `drop` takes the connection")
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Closing would send the rest of an abandoned statement.
        if let Some(connection) = self.0.take().filter(|connection| !connection.should_flush()) {
            // A spawned task might never run, because the program may be exiting.
            poll_once(connection.close());
        }
    }
}
