-- Follows `lock_rows.sql`. Deletes each record. A role need not have the DELETE privilege, so the row expires instead.
deleted AS (
    UPDATE quorumlock_lease AS record SET until = 'epoch', label = NULL
    FROM locked WHERE record.id = locked.id AND is_held AND locked.owner = ''
)
SELECT is_held AND owner = '' AS is_held, is_skipped, set_config('synchronous_commit', 'on', true)
FROM locked ORDER BY place
