//! Groups the crates' checks into targets.

use coordinator_backend_kit::properties as kit;
use coordinator_core::properties as core;
use coordinator_inputs::{Check, seeds, urls};
use coordinator_kubernetes::properties as kubernetes;
use coordinator_mysql::properties as mysql;
use coordinator_node::properties as node;
use coordinator_postgres::properties as postgres;
use coordinator_redis::properties as redis;
use coordinator_sqlite::properties as sqlite;

use crate::cron::crontab::properties as crontab;
use crate::requests;

const URLS: &[Check] = &[
    ("Postgres URL", |it| urls::check(it, postgres::parse_url)),
    ("Redis URL", |it| urls::check(it, redis::parse_url)),
    ("MySQL URL", |it| urls::check(it, mysql::parse_url)),
    ("SQLite URL", |it| urls::check(it, sqlite::parse_url)),
    ("Kubernetes URL", |it| urls::check(it, kubernetes::parse_url)),
];
const CRONTABS: &[Check] = &[("crontab", crontab::check)];
const REQUESTS: &[Check] = &[("request", coordinator_bridge::properties::check)];

pub(crate) struct Target {
    pub(crate) checks: Vec<Check>,
    /// Each check starts from the ones that its parser accepts.
    pub(crate) seeds: Vec<Vec<u8>>,
}

impl Target {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "urls" => Self::new(&[URLS], &[urls::seeds()]),
            "crontabs" => Self::new(&[CRONTABS, node::EXPRESSIONS], &[seeds::crontabs()]),
            "frames" => Self::new(
                &[&core::FRAMES, node::FRAMES, postgres::FRAMES],
                &[core::frame_seeds(), node::seeds(), postgres::frame_seeds()],
            ),
            "records" => Self::new(
                &[&core::RECORDS, kit::RECORDS, node::RECORDS, kubernetes::RECORDS],
                &[seeds::records(), kit::record_seeds(), node::seeds()],
            ),
            "exports" => Self::new(&[node::EXPORTS], &[node::export_seeds()]),
            "bridge" => Self::new(&[REQUESTS], &[requests::seeds()]),
            _ => return None,
        })
    }

    fn new(checks: &[&[Check]], seeds: &[Vec<Vec<u8>>]) -> Self {
        Self { checks: checks.concat(), seeds: seeds.concat() }
    }
}
