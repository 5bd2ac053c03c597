-- Older versions may already be listening, unless this transaction created an unused schema (P29).
select {schema}.watch_all_leases()
    from {schema}.history as h
    where h.version = 1 and (h.applied_at < pg_catalog.now() or not {known_new});
