-- Stores a record beside a lock where the lock is this owner's, unless a later version is stored (P35, P36).
--
-- KEYS[1]  the lock's key     KEYS[2]  the record, which is also the channel of its notifications
-- ARGV[1]  owner token        ARGV[2]  the record: '<16 digits> <16 digits> <text>'
-- ARGV[3]  how long the record stays, in milliseconds; '0' keeps it permanently
-- Returns  1 the lock is this owner's, 0 it is not
--
-- Subscribers are notified in both cases: a leader announces its departure after its release.
local function version(record)
  local major, minor = string.match(record, '^(%d+) (%d+) ')
  return tonumber(major or 0), tonumber(minor or 0)
end
local is_ours = redis.pcall('GETRANGE', KEYS[1], '0', '40') == ARGV[1]
if is_ours then
  local old_major, old_minor = version(redis.call('GETRANGE', KEYS[2], '0', '33'))
  local major, minor = version(ARGV[2])
  if major > old_major or (major == old_major and minor >= old_minor) then
    if ARGV[3] == '0' then
      redis.call('SET', KEYS[2], ARGV[2])
    else
      redis.call('SET', KEYS[2], ARGV[2], 'PX', ARGV[3])
    end
  end
end
redis.pcall('PUBLISH', KEYS[2], '1 changed')
return is_ours and 1 or 0
