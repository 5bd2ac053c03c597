-- If this transaction created the schema, any quarantine is due to that.
select {schema}.record_quarantine('empty')
    from {schema}.history as h
    where h.version = 1 and h.applied_at >= pg_catalog.now();
