//! Checks that the account may write Leases. The requests are dry runs, which pass through
//! authorization, admission and quotas, but store nothing.

use coordinator_backend_kit::clockless::RecordName;
use coordinator_core::BoxError;
use futures_util::future::join3;
use http::Method;
use k8s_openapi::api::coordination::v1::Lease;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::api::Api;
use crate::lease::Writer;
use crate::names::Names;

pub(crate) async fn check_writes(api: &Api, names: &Names) -> Result<(), BoxError> {
    let record = RecordName::from("probe.permissions".to_owned());
    let mut lease = Lease::default();
    names.apply(&record, &mut lease.metadata);
    Writer::new().write(&mut lease, &[], None);
    let create_body = serde_json::to_vec(&lease)?;
    // Without a UID, the API server would treat the update of a missing Lease as a creation.
    lease.metadata.uid = Some("permission-check".to_owned());
    lease.metadata.resource_version = Some("1".to_owned());
    let update_body = serde_json::to_vec(&lease)?;
    let delete_body = serde_json::to_vec(&json!({ "dryRun": ["All"] }))?;

    let path = format!("{}/{}", api.leases(), names.lease(&record));
    let (delete, update, create) = join3(
        dry_run(api, Method::DELETE, &path, delete_body),
        dry_run(api, Method::PUT, &path, update_body),
        dry_run(api, Method::POST, &api.leases(), create_body),
    )
    .await;
    // Report the creation last, so that a full quota doesn't hide a missing verb.
    delete.and(update).and(create)
}

async fn dry_run(api: &Api, method: Method, path: &str, body: Vec<u8>) -> Result<(), BoxError> {
    let path = format!("{path}?dryRun=All");
    api.call::<IgnoredAny>(&api.lanes.other, method, &path, body.into()).await.map(drop)
}
