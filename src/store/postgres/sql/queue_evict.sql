-- Removes entries that have left a lock free, unless it has been taken or its queue has moved meanwhile. Their
-- clients are notified, so that the live ones enter again. See `queue_enter.sql` for the format.
--
-- $1 the key    $2 the client    $3 the first entry, which has missed its turn
-- $4 the lease's token when that turn began    $5 whether to remove all entries before the client's, or only the first
WITH stalled AS MATERIALIZED (
    SELECT id, label, CASE WHEN $5 THEN strpos(label, ' ' || $2 || ':') ELSE length($3) + 1 END AS cut
    FROM quorumlock_lease
    WHERE id = sha256($1 || ':queue') AND starts_with(label, $3 || ' ') AND strpos(label, ' ' || $2 || ':') > 0
          AND EXISTS (SELECT FROM quorumlock_lease AS lease
                      WHERE lease.id = sha256($1) AND lease.token = $4 AND lease.until <= clock_timestamp())
    FOR UPDATE
), shortened AS (
    UPDATE quorumlock_lease AS queue SET label = substr(stalled.label, cut + 1)
    FROM stalled WHERE queue.id = stalled.id
)
SELECT count(pg_notify('quorumlock_' || split_part(entry, ':', 1), 'turn ' || encode($1, 'hex'))),
       set_config('synchronous_commit', 'off', true)
FROM stalled, unnest(string_to_array(left(label, cut - 1), ' ')) AS entry
WHERE entry ~ '^[0-9]{1,18}:'
