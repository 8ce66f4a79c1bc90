-- One page of the keys of held locks, or of done marks.
--
-- $1 how the keys begin    $2 the last key of the previous page, or NULL    $3 whether to list done marks
-- Returns  each key, and whether the page is full with it
--
-- A page ends with the key that reaches 4 MiB, or with one row more than a listing can show. So a listing
-- notices in its first page that there are too many.
SELECT name, bytes >= 4194304 OR number = 10001
FROM (
    SELECT name, sum(length(name)) OVER (ORDER BY name) AS bytes, row_number() OVER (ORDER BY name) AS number FROM (
        SELECT name FROM quorumlock_lease
        WHERE substr(name, 1, length($1::bytea)) = $1 AND ($2::bytea IS NULL OR name > $2)
              AND until > clock_timestamp()
              -- A record has no owner.
              AND CASE WHEN $3 THEN owner = '' AND substr(name, length(name) - 4) = ':done' ELSE owner <> '' END
        ORDER BY name LIMIT 10001
    ) AS first
) AS summed
WHERE bytes - length(name) < 4194304
ORDER BY name
