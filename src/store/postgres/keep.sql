-- Extends leases that are their owner's, and raises their tokens.
--
-- $1 keys    $2 owners    $3 milliseconds from now on, or 0    $4 the least token
-- $5 by how much the token must grow at least
-- Returns  the token, or nothing where the lease is not this owner's; then whether it is another's
WITH asked AS MATERIALIZED (
    SELECT place, sha256(name) AS id, owner, ttl * interval '1 ms' AS ttl, token, step
    FROM unnest($1::bytea[], $2::text[], $3::bigint[], $4::bigint[], $5::bigint[])
         WITH ORDINALITY AS asked (name, owner, ttl, token, step, place)
), ours AS MATERIALIZED (
    SELECT id, asked.ttl, asked.token, asked.step
    FROM asked JOIN quorumlock_lease AS lease USING (id)
    WHERE lease.owner = asked.owner AND lease.until > clock_timestamp()
    ORDER BY id FOR UPDATE OF lease
), kept AS (
    UPDATE quorumlock_lease AS lease
    SET until = greatest(lease.until, clock_timestamp() + ours.ttl),
        token = greatest(ours.token, lease.token + ours.step)
    FROM ours WHERE lease.id = ours.id
    RETURNING lease.id, lease.token
)
SELECT kept.token,
       coalesce(lease.owner <> asked.owner AND lease.until > clock_timestamp(), false),
       -- As durable as a grant.
       set_config('synchronous_commit', 'on', true)
FROM asked
     LEFT JOIN kept USING (id)
     LEFT JOIN quorumlock_lease AS lease USING (id)
ORDER BY place
