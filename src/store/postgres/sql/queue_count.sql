-- Counts the live clients in the queue of the lock with the key $1. $2 is the client that asks, or 0.
SELECT count(*)
FROM quorumlock_lease AS queue, unnest(string_to_array(queue.label, ' ')) AS entry
WHERE queue.id = sha256($1 || ':queue')
      AND CASE WHEN starts_with(entry, $2 || ':') THEN true
               WHEN entry ~ '^[0-9]{1,18}:' THEN NOT pg_try_advisory_xact_lock(split_part(entry, ':', 1)::bigint) END
