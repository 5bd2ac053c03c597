//! The help text that follows each command's options.

pub(super) const STORE: &str = "Examples:
  coordinator store
  coordinator store --json | jq .quarantine.seconds_left
  coordinator store max-ttl 100s
  coordinator store lossless on

A store that is new, or may have lost data, is quarantined: it grants no new leases or shards until \
any lease that it lost has expired. Current holders continue, and the quarantine ends by itself.

In JSON, `quarantine` is null or has `reason`, `seconds_left` and a `cause`:
  empty           The store is new or was emptied
  server-changed  The server restarted, or another server took over
  writes-lost     A process found that a write is missing
  restored        An operator ran `coordinator restored`
  unknown         The cause wasn't recorded";

pub(super) const MAX_TTL: &str = "Steps, in this order:
  1. Set max_ttl_seconds to the new value in every URL, including this
     command's.
  2. Run this command. Running processes pick up the new limit.
  3. Raise the TTL of the work that needs it, for example with `exec --ttl`.

Price:
  Every quarantine lasts max_ttl, even for work with a short TTL. A host that
  dies while it holds a lease blocks that work for the lease's TTL. You can't
  lower max_ttl on a live store. Steps 1 and 2 extend the latest quarantine to
  the new value, even if it has ended, so wait until that much time has passed
  since it began.

Risk:
  A process that missed step 1 is rejected by the store, and stops working.

Examples:
  coordinator store max-ttl 100s --backend \\
    'postgres://app@db/app?max_ttl_seconds=100'
  coordinator store max-ttl 5m";

pub(super) const LOSSLESS: &str = "Risk:
  If the store does lose a write, two processes can hold the same lease. A
  running process that finds a write missing restores the full quarantine, but
  one that is cut off can't.

Only turn this on if all of these are true:
  1. The server flushes every commit to disk before it responds.
  2. Any replica that can be promoted has every acknowledged write.
  3. That replica's clock is less than 980 ms ahead of the primary's, or
     proportionally less if any TTL is below 10 s.
  4. After restoring a backup or snapshot, you run `coordinator restored` before
     any process connects.

The promise is recorded in the store, so an emptied store forgets it. It doesn't shorten a quarantine \
that has already started.

Examples:
  coordinator store lossless on && coordinator doctor --strict
  coordinator store lossless off";

pub(super) const RESTORED: &str = "Price:
  No new leases or shards are granted for max_ttl (30s by default), in any
  group. Scheduled runs that were due since the backup are recorded as unknown
  instead of being repeated. On Kubernetes, or with --retry-unknown
  or --retry-interrupted, they can repeat.

Risk:
  Running this is always safe. If you skip it, a restore can go unnoticed or
  look like a lossless restart, and the store can grant a lease that is still
  held.

Examples:
  coordinator restored --backend postgres://app@db/app
  coordinator restored --wait-for-store 1m && systemctl start workers";
