-- Deletes a few rows that nobody needs. `sweep.rs` fills in the numbers in braces, and says when this runs.
--
-- A row may go once it has expired and its token is a day old, because the next token then comes from the clock
-- (P26). Records and queues have the token 0. A queue with a live client stays, and so does the lease that it waits for.
--
-- No index leads to old rows, so the statement samples a range of ids, which are hashes. An old row's neighbours on
-- its page are usually old too. Deleting them with it changes one page instead of many, and needs no index lookups.
-- The neighbours only save work: each row can be sampled itself.
--
-- It waits neither for a row nor for the disk: a deletion that a crash undoes is harmless.
WITH horizon AS MATERIALIZED (
    SELECT (extract(epoch FROM now() - interval '1 day') * 1048576)::bigint AS token
), page AS MATERIALIZED (
    -- The places on page 0. Replacing the page's number in this text is much faster than building an array for each page.
    SELECT array_agg('(0,' || item || ')')::text AS items FROM generate_series(1, 64) AS item
), unneeded AS MATERIALIZED (
    SELECT neighbour.*
    FROM (SELECT ctid, until, token FROM quorumlock_lease
          WHERE id >= sha256(int8send({seed})) ORDER BY id LIMIT {samples}) AS sample,
         LATERAL (
             SELECT ctid, id FROM quorumlock_lease AS lease
             WHERE ctid = ANY (sample.ctid || replace((SELECT items FROM page), '(0', split_part(sample.ctid::text, ',', 1))::tid[])
                   AND until < now() AND token < (SELECT token FROM horizon)
                   -- The epoch says that nobody waited at the release.
                   AND (until = 'epoch' OR NOT EXISTS (
                       SELECT FROM quorumlock_lease AS queue, unnest(string_to_array(queue.label, ' ')) AS entry
                       WHERE queue.id = CASE WHEN lease.owner = '' AND lease.name LIKE '%:queue' THEN lease.id
                                             ELSE sha256(lease.name || ':queue') END
                             AND CASE WHEN starts_with(entry, '{client}:') THEN true
                                      WHEN entry ~ '^[0-9]{{1,18}}:'
                                      THEN NOT pg_try_advisory_xact_lock(split_part(entry, ':', 1)::bigint) END))
             FOR UPDATE SKIP LOCKED
         ) AS neighbour
    WHERE sample.until < now() AND sample.token < (SELECT token FROM horizon)
    LIMIT {most}
)
DELETE FROM quorumlock_lease AS lease USING unneeded WHERE lease.ctid = unneeded.ctid AND lease.id = unneeded.id
