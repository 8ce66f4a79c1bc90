-- Removes the client $2 from the queues of the locks with the keys $1. `notify.sql` follows, and passes its turn on.
WITH shortened AS (
    UPDATE quorumlock_lease AS queue
    SET label = nullif(btrim(regexp_replace(' ' || label, ' ' || $2 || ':[0-9]+', '')), '')
    FROM unnest($1::bytea[]) AS request (name)
    WHERE queue.id = sha256(request.name || ':queue') AND strpos(' ' || label, ' ' || $2 || ':') > 0
)
SELECT set_config('synchronous_commit', 'off', true)
