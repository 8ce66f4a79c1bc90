//! Counts the commits that wait for the disk, among those that change a row with `tenant` in its name.

use support::Postgres;

/// Starts to count, and makes each such commit take 10 ms, as with a synchronous standby.
pub fn count(server: &Postgres) {
    super::durability::reload(server, "synchronous_commit", "on");
    server.psql(
        "CREATE TABLE counted (id bigint PRIMARY KEY);
         CREATE FUNCTION count_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF current_setting('synchronous_commit') = 'on' THEN
                 INSERT INTO counted VALUES (txid_current()) ON CONFLICT DO NOTHING;
                 IF FOUND THEN PERFORM pg_sleep(0.01); END IF;
             END IF;
             RETURN NULL;
         END $$;
         CREATE CONSTRAINT TRIGGER count_commit AFTER INSERT OR UPDATE ON quorumlock_lease INITIALLY DEFERRED
         FOR EACH ROW WHEN (NEW.name LIKE '%tenant%') EXECUTE FUNCTION count_commit()",
    );
}

/// The number of commits since the last call.
pub fn take(server: &Postgres) -> usize {
    let taken = "WITH taken AS (DELETE FROM counted RETURNING id) SELECT count(*) FROM taken";
    server.psql(taken).parse().expect("a number")
}
