-- Appends the client to the queue of each lock, unless it is there, and drops the entries of dead clients.
--
-- $1 keys    $2 the client    $3 its turns in milliseconds
--
-- A queue is the row `<key>:queue`. Its label is a list of entries `<client>:<turn>`, or NULL. A client holds the
-- advisory lock with its number for as long as it is connected, so an entry whose lock can be taken is a dead
-- client's. The commit does not wait for the disk: after a crash all entries are dead.
WITH request AS MATERIALIZED (
    SELECT name || ':queue' AS name, sha256(name || ':queue') AS id, $2 || ':' || turn AS entry
    FROM unnest($1::bytea[], $3::bigint[]) AS request (name, turn)
    WHERE pg_try_advisory_lock_shared($2)
)
INSERT INTO quorumlock_lease AS queue (id, name, owner, until, token, label)
SELECT id, name, '', clock_timestamp() + interval '1 day', 0, entry FROM request ORDER BY id
ON CONFLICT (id) DO UPDATE SET until = excluded.until, label = concat_ws(' ',
    (SELECT string_agg(old.entry, ' ' ORDER BY place)
     FROM unnest(string_to_array(queue.label, ' ')) WITH ORDINALITY AS old (entry, place)
     WHERE CASE WHEN starts_with(old.entry, $2 || ':') THEN true
                WHEN old.entry ~ '^[0-9]{1,18}:' THEN NOT pg_try_advisory_xact_lock(split_part(old.entry, ':', 1)::bigint)
           END),
    CASE WHEN strpos(concat(' ', queue.label), ' ' || $2 || ':') = 0 THEN excluded.label END)
RETURNING set_config('synchronous_commit', 'off', true),
          NOT EXISTS (SELECT FROM quorumlock_lease AS seen WHERE seen.id = queue.id OFFSET 0) AS is_new
