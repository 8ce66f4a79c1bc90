-- The locks of clients that are opened with a postgres:// URL. PostgreSQL 12 or later.
--
-- Running this again changes nothing. Afterwards, give the clients' role its privileges:
--   GRANT SELECT, INSERT, UPDATE, DELETE ON quorumlock_lease TO the_role;
-- A row takes about 400 bytes, and stays when its lock is free, since the next token must be
-- larger. Tokens follow the clock, so clients delete a free row a day after its last grant.
CREATE TABLE IF NOT EXISTS quorumlock_lease (
    -- sha256(name): names may be longer than an index takes. Not a generated column, since tables with those for
    -- a key cannot be written while they are published by default.
    id bytea PRIMARY KEY,
    -- The lock's key: <prefix>{<resource>}.
    name bytea NOT NULL,
    -- A random token for each acquisition. Whoever knows it can release the lock.
    owner text NOT NULL,
    -- Free from then on. After a release this is 1970.
    until timestamptz NOT NULL,
    -- The last fencing token. It only grows.
    token bigint NOT NULL,
    -- Somebody waits, and is to be told of the release.
    wanted boolean NOT NULL DEFAULT false,
    -- What the holder says of itself.
    label text
) WITH (fillfactor = 50);
