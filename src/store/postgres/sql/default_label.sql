-- Gives a lease its default label, unless the application has labelled it. Returns a row if the lease is this owner's.
--
-- $1  the lock's key     $2  owner token     $3  the label
--
-- Extensions wait behind this statement, so it waits neither for a row lock nor for the disk.
UPDATE quorumlock_lease
SET label = CASE WHEN label IS NULL OR label LIKE '%, process %, since % (unlabelled)' THEN $3 ELSE label END
WHERE id = (SELECT id FROM quorumlock_lease
            WHERE id = sha256($1) AND owner = $2 AND until > clock_timestamp() FOR UPDATE SKIP LOCKED)
RETURNING set_config('synchronous_commit', 'off', true)
