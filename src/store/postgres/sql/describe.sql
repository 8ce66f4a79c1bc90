-- Describes the server behind a new connection. It changes nothing, because behind a pooler the
-- server connection is another client's a moment later.
--
-- Returns  whether this is a standby, when the server started and its time now (in microseconds),
--          the id of the server process, and whether the table exists
SELECT pg_is_in_recovery(),
       floor(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
       floor(extract(epoch FROM clock_timestamp()) * 1000000)::bigint,
       pg_backend_pid(),
       to_regclass('quorumlock_lease') IS NOT NULL
