-- Stores a record beside a lock that is this owner's, unless a later version is stored (P35, P36).
--
-- $1 the lock's key    $2 its owner    $3 the record's key    $4 the record
-- $5 how long the record stays in milliseconds, or NULL to keep it permanently
-- Returns  a row if the lock is the owner's
--
-- A record is a row without an owner, whose label is the value. The lock's row stays locked until
-- the commit, so the next holder's grant, and its read, come after this write.
WITH held AS MATERIALIZED (
    SELECT id FROM quorumlock_lease
    WHERE id = sha256($1) AND owner = $2 AND until > clock_timestamp()
    FOR SHARE
), written AS (
    INSERT INTO quorumlock_lease AS record (id, name, owner, until, token, label)
    SELECT sha256($3), $3, '', coalesce(clock_timestamp() + $5 * interval '1 ms', 'infinity'), 0, $4
    FROM held
    ON CONFLICT (id) DO UPDATE SET until = excluded.until, label = excluded.label
    WHERE record.until <= clock_timestamp()
       OR coalesce(left(record.label, 33), '') COLLATE "C" <= left(excluded.label, 33)
)
SELECT set_config('synchronous_commit', 'on', true) FROM held
