-- Notifies waiters that the leases with the keys $1 were released.
--
-- It runs in a transaction of its own, after the release. The server commits notifications one at
-- a time, so another program's slow commit would otherwise hold the release up.
SELECT pg_notify('quorumlock', encode(substr(name, 1, 2000), 'hex'))
FROM unnest($1::bytea[]) AS released (name)
