-- Deletes the lock's key where it is still ours (P6), and tells its waiters.
--
-- KEYS[1]  the lock's key, which is also the channel of its notifications
-- KEYS[2]  the set of readers, if the owner is a reader (P18). The last reader to leave deletes the key
-- ARGV[1]  owner token
-- Returns  1 if our key was deleted and 0 if not, plus 2 for each subscriber that was notified; or -2 if another
--          owner has the key.
--          A single number is the cheapest reply, and there are usually no subscribers.
--
-- The delete comes first, because a node that is out of memory refuses commands that may allocate but allows deletes.
-- The notification is sent whenever the key is gone, even if this script did not delete it. It is not sent if another
-- owner has the key, or the rollbacks of waiters would wake each other forever.
--
-- The bounds of the range are strings, because Redis would format numbers as floating point at each call, which takes a
-- sixth of this script's time.
local deleted = 0
local owner = redis.call('GETRANGE', KEYS[1], '0', '40')
if owner == ARGV[1] then
  deleted = redis.call('DEL', KEYS[1])
elseif KEYS[2] and owner == string.rep('0', 40) then
  deleted = redis.call('ZREM', KEYS[2], ARGV[1])
  local time = redis.call('TIME')
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  local last = tonumber(redis.call('ZRANGE', KEYS[2], -1, -1, 'WITHSCORES')[2] or 0)
  if last >= now then
    local left = last - now + 1
    -- Waiters sleep until the expiry that they last saw. If the remaining readers have died, they would wake too late.
    local sooner = redis.call('PTTL', KEYS[1]) - left > 1000
    redis.call('PEXPIRE', KEYS[1], left)
    redis.call('PEXPIRE', KEYS[2], left)
    if sooner then
      redis.pcall('PUBLISH', KEYS[1], '1 freed')
    end
    return deleted
  end
  redis.call('DEL', KEYS[1], KEYS[2])
elseif owner ~= '' then
  return -2
end
local listeners = 0
local heard = redis.pcall('PUBLISH', KEYS[1], '1 freed')
if type(heard) == 'number' and heard > 0 then
  -- PUBLISH also counts pattern subscriptions, which belong to observers and not to waiters. NUMSUB leaves them out.
  local count = redis.pcall('PUBSUB', 'NUMSUB', KEYS[1])
  listeners = count.err and heard or count[2]
  redis.pcall('PUBLISH', KEYS[1], '1 crowd ' .. listeners)
end
return deleted + 2 * listeners
