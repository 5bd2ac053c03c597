//! The queries of a backend that writes nothing, for the commands that inspect a fleet.
//!
//! The schema's functions repair what they read: they start quarantines, refill emptied tables and
//! shorten expiry times. These queries read the tables instead, whose columns are the same in every
//! schema version.

/// The start of a query for the unexpired leases that match a condition, in the columns of
/// `lease_holder` plus the key.
macro_rules! held {
    ($condition:literal, $more:expr) => {
        concat!(
            "select 1::bigint, 'held' as verdict, token, owner, instance, \
                (extract(epoch from ends_at - now()) * 1000000)::bigint as free_in, \
                null::bigint as quarantine, key \
            from (select id, key, token, owner, instance, expires_at as ends_at \
                from {schema}.row_lease where not released",
            $more,
            ") as lease where ends_at > now() and ",
            $condition
        )
    };
}

/// Adds the leases of schema version 1 clients, as in `held_by_old_program`. A standby can't read
/// these unlogged tables.
macro_rules! advisory_leases {
    () => {
        " union all select f.id, f.key, f.token, f.owner, f.instance, \
            f.ttl * interval '1 millisecond' + coalesce( \
                (select b.at from {schema}.beat as b where b.id = f.id and b.token = f.token), \
                (select s.at from {schema}.session_marker as s)) \
        from {schema}.fence as f where not f.released and f.path <> 'row' \
            and not exists (select from {schema}.identity as i where i.leases <> 'advisory') \
            and not exists (select from {schema}.row_lease as r \
                where r.id = f.id and not r.released and r.expires_at > now())"
    };
}

macro_rules! held_or_free {
    ($more:expr) => {
        concat!(
            held!("id = $1 and key = $2", $more),
            " union all select 1, 'free', null, null, null, null, null, null \
            order by verdict desc limit 1"
        )
    };
}

/// Replaces the query for one lease's holder.
pub(crate) const fn holder(is_standby: bool) -> &'static str {
    if is_standby { held_or_free!("") } else { held_or_free!(advisory_leases!()) }
}

/// Replaces the query for the holders of all keys with a prefix.
pub(crate) const fn holders(is_standby: bool) -> &'static str {
    if is_standby {
        held!("starts_with(key, $1)", "")
    } else {
        held!("starts_with(key, $1)", advisory_leases!())
    }
}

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

/// Returns whether the tables have data, and whether the schema has `store_status`.
pub(crate) const STATUS_SOURCE: &str = "select exists (select from {schema}.identity), \
    pg_catalog.to_regproc('{schema}.store_status') is not null";

pub(crate) fn warn_about_standby(host: &str) {
    tracing::warn!("{host} is a standby, so its data may be out of date");
}
