//! Runs the conformance kit against Postgres and Redis with default settings. The `backends`
//! binary covers the other modes.

use coordinator_integration::postgres::store as on_postgres;
use coordinator_integration::redis::{by_redis, store as on_redis};

coordinator_conformance::backend!(postgres, on_postgres(|config| config));
coordinator_conformance::backend!(redis, on_redis(by_redis));
