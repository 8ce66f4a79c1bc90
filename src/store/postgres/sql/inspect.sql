-- What `check` reports. Any role may read all of it, except for the state of standbys.
WITH standbys AS (
    -- Logical subscribers are senders too, but no failover promotes them.
    SELECT sync_state FROM pg_stat_replication
    WHERE pid NOT IN (SELECT active_pid FROM pg_replication_slots
                      WHERE slot_type = 'logical' AND active_pid IS NOT NULL)
)
SELECT has_table_privilege(lease.oid, 'SELECT') AND has_table_privilege(lease.oid, 'INSERT')
           AND has_table_privilege(lease.oid, 'UPDATE') AS is_allowed,
       has_table_privilege(lease.oid, 'DELETE') AS may_delete,
       current_setting('server_version') AS version,
       current_setting('fsync') AS fsync,
       extract(epoch FROM pg_postmaster_start_time())::text AS started,
       floor(extract(epoch FROM clock_timestamp() - pg_postmaster_start_time()))::bigint AS uptime,
       current_setting('transaction_read_only')::boolean AS is_read_only,
       lease.relpersistence <> 'p' AS is_unlogged,
       (SELECT string_agg(relnamespace::regnamespace::text, ', ' ORDER BY relnamespace) FROM pg_class
        WHERE relname = 'quorumlock_lease' AND relkind IN ('r', 'p') AND oid <> lease.oid
       ) AS other_schemas,
       current_setting('synchronous_standby_names') <> '' AS waits_for_standbys,
       (SELECT count(*) FROM pg_stat_replication) AS senders,
       (SELECT count(*) FROM standbys) AS standbys,
       (SELECT count(*) FROM standbys WHERE sync_state IN ('async', 'potential')) AS lagging,
       -- The roles as which PostgREST and Supabase serve requests from the internet.
       (SELECT string_agg(rolname, ', ' ORDER BY rolname) FROM pg_roles
        WHERE rolname IN ('anon', 'authenticated', 'web_anon') AND NOT lease.relrowsecurity
              AND has_schema_privilege(oid, lease.relnamespace, 'USAGE')
              AND has_table_privilege(oid, lease.oid, 'SELECT, INSERT, UPDATE, DELETE')
       ) AS api_roles,
       row_security_active(lease.oid) AND EXISTS (
           SELECT FROM pg_policy, unnest(polroles) AS role
           WHERE polrelid = lease.oid AND pg_get_expr(polqual, polrelid) <> 'true'
                 AND CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END
       ) AS is_filtered
FROM pg_class AS lease WHERE lease.oid = 'quorumlock_lease'::regclass
