DO $$
DECLARE
    previous bytea := '';
    batch bytea[];
BEGIN
    LOOP
        batch := ARRAY(SELECT id FROM quorumlock_lease WHERE id > previous ORDER BY id LIMIT 500);
        EXIT WHEN cardinality(batch) = 0;
        previous := batch[cardinality(batch)];
        SET LOCAL synchronous_commit = off;
        DELETE FROM quorumlock_lease WHERE id = ANY (ARRAY(
            SELECT id FROM quorumlock_lease
            WHERE id = ANY (batch) AND until < now()
                  AND token < extract(epoch FROM now() - interval '1 day') * 1048576
            FOR UPDATE SKIP LOCKED));
        COMMIT;
    END LOOP;
END $$;
