-- Follows `lock_rows.sql`. Releases each lease, and returns the owner, remaining milliseconds and label that it had.
freed AS (
    -- As in `release.sql` for a lease with waiters, so that a new caller reads the queue.
    UPDATE quorumlock_lease AS lease SET until = '1970-01-01 00:00:01Z', wanted = false
    FROM locked WHERE lease.id = locked.id AND is_held
)
SELECT left(owner, 41),
       CASE WHEN isfinite(until) THEN (extract(epoch FROM until - clock_timestamp()) * 1000)::bigint END,
       label, is_held, is_skipped
FROM locked ORDER BY place
