//! The JSON forms of the library's types.

use coordinator_node::{Bytes, Cursor, Health, Incoming, MemberId, Members, MembershipHealth};
use serde_json::{Value, json};

pub(crate) fn members(members: &Members) -> Value {
    let members = members.current().into_iter().map(|member| {
        json!({
            "id": member.id.as_str(),
            "zone": member.profile.zone,
            "weight": member.profile.weight,
            "metadata": member.profile.metadata,
        })
    });
    members.collect()
}

pub(crate) fn health(health: &Health) -> Value {
    let membership = match health.membership {
        MembershipHealth::Member { .. }
        | MembershipHealth::Alone
        | MembershipHealth::Listening { .. } => "member",
        MembershipHealth::Joining { .. } => "joining",
        MembershipHealth::Left => "left",
    };
    let failed = health
        .failures
        .iter()
        .map(|it| json!({"name": it.name, "error": it.error}));
    let failing = health.failing.iter().map(|it| {
        let name = match &it.item {
            Some(item) => format!("items/{}/{item}", it.keyspace),
            None => format!("shards/{}/{}", it.keyspace, it.shard),
        };
        json!({"name": name, "error": it.error})
    });
    json!({
        "ready": health.is_ready(),
        "draining": health.draining,
        "membership": membership,
        "work": health.work,
        "failures": failed.chain(failing).collect::<Value>(),
        "quarantine": health.quarantine.map(|left| left.as_secs_f64()),
        "login_refused": health.login_refused.as_ref().map(ToString::to_string),
    })
}

pub(crate) fn incoming(incoming: Incoming<Bytes>) -> (Value, Bytes) {
    let gap = |cause: &str, origin: Option<MemberId>, missing: Option<u64>| {
        let origin = origin.as_ref().map(MemberId::as_str);
        let gap = json!({"type": "gap", "cause": cause, "origin": origin, "missing": missing});
        (gap, Bytes::new())
    };
    match incoming {
        Incoming::Message(message) => {
            let origin = message.origin.as_str();
            let cursor = message.cursor.as_ref().map(Cursor::as_str);
            (
                json!({"type": "message", "origin": origin, "cursor": cursor}),
                message.payload,
            )
        }
        Incoming::Gap(it) => gap(&it.cause.to_string(), it.origin, it.missing),
        // Raw payloads always decode, so the frame itself is unreadable.
        Incoming::Malformed(it) => gap("malformed", it.origin, None),
    }
}
