-- Describes the server behind a new connection, and the table that `search_path` leads to. It
-- changes nothing, because behind a pooler the server connection is another client's a moment later.
SELECT pg_is_in_recovery() AS is_standby,
       current_setting('transaction_read_only')::boolean AS is_read_only,
       floor(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint AS started,
       encode(timestamptz_send(pg_postmaster_start_time()), 'hex') AS encoded_start,
       floor(extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now,
       pg_backend_pid() AS pid,
       current_database()::text AS database,
       lease.oid AS table_oid,
       lease.relnamespace::regnamespace::text AS schema,
       quote_ident(current_user) AS role,
       has_table_privilege(lease.oid, 'DELETE') AS may_delete,
       -- Row-level security without a policy hides all rows, and every lock would look free.
       row_security_active(lease.oid) AND NOT EXISTS (
           SELECT FROM pg_policy, unnest(polroles) AS role
           WHERE polrelid = lease.oid AND polpermissive AND polcmd IN ('*', 'r')
                 AND CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END
       ) AS is_hidden,
       -- For the error where the table is not on the path.
       (SELECT min(relnamespace::regnamespace::text) FROM pg_class
        WHERE relname = 'quorumlock_lease' AND relkind IN ('r', 'p')) AS elsewhere
FROM (SELECT to_regclass('quorumlock_lease') AS oid) AS found
     LEFT JOIN pg_class AS lease ON lease.oid = found.oid
