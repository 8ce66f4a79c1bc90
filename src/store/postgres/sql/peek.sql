-- Returns for each of the keys $1 whether its lease is free.
SELECT coalesce((SELECT until <= clock_timestamp() FROM quorumlock_lease WHERE id = sha256(request.name)), true)
FROM unnest($1::bytea[]) WITH ORDINALITY AS request (name, place)
ORDER BY place
