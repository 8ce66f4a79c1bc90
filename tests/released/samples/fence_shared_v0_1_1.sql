-- Adds the column `shared` to a quorumlock_fence table that was created without it, by the first
-- version of 0001_quorumlock_fence.up.sql. The stored tokens stay as they are.
--
-- It changes nothing where the column exists, or where there is no such table. The catalogue is read
-- first, because ALTER TABLE would need the table's owner and an exclusive lock even then.
DO $$
BEGIN
    IF to_regclass('quorumlock_fence') IS NOT NULL AND NOT EXISTS (
        SELECT FROM pg_attribute
        WHERE attrelid = to_regclass('quorumlock_fence') AND attname = 'shared' AND NOT attisdropped
    ) THEN
        ALTER TABLE quorumlock_fence
            ADD COLUMN IF NOT EXISTS shared bigint NOT NULL DEFAULT 0 CHECK (shared >= 0);
    END IF;
END
$$;
