//! The queries of a backend that writes nothing, for the commands that inspect a fleet.
//!
//! The schema's functions repair what they read: they start quarantines, refill emptied tables and
//! shorten expiry times. These queries read the tables instead.

/// A query for the unexpired leases that match a condition, in the columns of `lease_holder` plus
/// the key.
macro_rules! held {
    ($condition:literal) => {
        concat!(
            "select 1::bigint, 'held' as verdict, token, owner, instance, \
                (extract(epoch from expires_at - now()) * 1000000)::bigint as free_in, \
                null::bigint as quarantine, key \
            from {schema}.row_lease where not released and expires_at > now() and ",
            $condition
        )
    };
}

/// Replaces the query for one lease's holder.
pub(crate) const HOLDER: &str = concat!(
    held!("id = $1 and key = $2"),
    " union all select 1, 'free', null, null, null, null, null, null order by verdict desc limit 1"
);

/// Replaces the query for the holders of all keys with a prefix.
pub(crate) const HOLDERS: &str = held!("starts_with(key, $1)");

/// Replaces `members_since`, and always returns the whole group.
pub(crate) const SNAPSHOT: &str = "select 'snapshot', null::bigint, null::bigint, \
        coalesce((select i.memory || '/' || i.birth from {schema}.identity as i), ''), \
        g.members, g.reports, true, (extract(epoch from now()) * 1000000)::bigint, \
        (extract(epoch from min(m.expires_at) \
            filter (where m.ended_at is null and m.expires_at > now()) over ()) * 1000000)::bigint, \
        count(m.name) filter (where m.ended_at is null) over (), \
        (extract(epoch from coalesce(m.ended_at, m.expires_at)) * 1000000)::bigint, \
        m.name, m.incarnation, m.instance, m.fixed, m.evicted, m.ttl, m.beat, \
        case when m.ended_at is not null then 'ended' when m.expires_at <= now() then 'due' \
            else 'live' end, \
        m.reason, m.flaps, m.metadata, m.zone, m.weight, m.keyspaces, m.format, \
        m.report_keyspaces, m.report_seen, m.report_draining \
    from {schema}.member_group as g left join {schema}.member as m on m.group_id = g.id \
    where g.id = $1";

/// Replaces `store_time`. A loss that no process has recorded yet counts as having just happened.
pub(crate) const STORE_TIME: &str = "select floor(extract(epoch from now()) * 1000)::bigint, \
    floor(extract(epoch from nullif(coalesce((select case \
        when pg_catalog.pg_is_in_recovery() then since when memory = {schema}.memory() then since \
    end from {schema}.identity), now()), '-infinity')) * 1000)::bigint";

/// Returns the store identity, `max_ttl` and the lease mode, or no row if the tables were emptied.
pub(crate) const IDENTITY: &str =
    "select memory || '/' || birth, max_ttl, leases from {schema}.identity";

pub(crate) const HAS_DATA: &str = "select exists (select from {schema}.identity)";

pub(crate) fn warn_about_standby(host: &str) {
    tracing::warn!("{host} is a standby, so its data may be out of date");
}
