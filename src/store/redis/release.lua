-- Deletes the lock's key where it is still ours (P6), and tells its waiters.
--
-- KEYS[1]  the lock's key, which is also the channel of its notifications
-- KEYS[2]  who shares it, for an owner who does (P18): the last one to leave deletes the key
-- ARGV[1]  owner token
-- Returns  1 deleted, 0 nothing of ours was there; and 2 for each connection that was told.
--          One number, since that is cheapest, and nobody listens as a rule.
--
-- The delete comes first: a node out of memory refuses what may grow, and lets deletes pass. The
-- notification goes out where the key is gone, by this or otherwise; where another owner has it, nothing is
-- free, and what waiters take back there would wake each other for ever.
--
-- The ends of the range are text: Redis would format numbers as fractions at each call, which takes a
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
    -- Whoever waits may look too late, where those who are left have died.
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
  return 0
end
local listeners = 0
local heard = redis.pcall('PUBLISH', KEYS[1], '1 freed')
if type(heard) == 'number' and heard > 0 then
  -- Patterns are counted above, and those who only watch have them.
  local count = redis.pcall('PUBSUB', 'NUMSUB', KEYS[1])
  listeners = count.err and heard or count[2]
  redis.pcall('PUBLISH', KEYS[1], '1 crowd ' .. listeners)
end
return deleted + 2 * listeners
