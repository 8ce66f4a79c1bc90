-- Adds a reader to a shared lock, or extends its share (P18).
--
-- KEYS[1]  the lock's key: forty zeros while the lock is shared
-- KEYS[2]  the readers: a sorted set of owner tokens, scored by their expiry in ms of this node's TIME
-- KEYS[3]  join: the writer intent, beside which no new reader is admitted (P20); else the lock's tombstone (P6)
-- KEYS[4]  the lock's register. Left out without fencing
-- ARGV[1]  owner token     ARGV[2]  TTL in milliseconds
-- ARGV[3]  'join' to acquire, 'stay' to extend, or 'back' to extend and restore a missing share
-- ARGV[4]  join: the proposed token, or '0'; else the last number of the holder's block
-- Returns  as grant.lua to 'join', as extend.lua to the others
--
-- If the owner holds the lock exclusively, it is downgraded to a reader (P19), and other readers may join.
local call, shared = redis.call, string.rep('0', 40)
local me, join = ARGV[1], ARGV[3] == 'join'
local function was_forced()
  local removed = not join and redis.pcall('GETRANGE', KEYS[3], '0', '-1')
  return type(removed) == 'string' and string.find(removed, me, 1, true)
end
local owner, left = redis.pcall('GETRANGE', KEYS[1], '0', '40'), call('PTTL', KEYS[1])
if left ~= -2 and owner ~= shared and (join or owner ~= me) then
  return join and { owner, left } or was_forced() and -2 or -1
end
local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
if owner ~= shared then
  -- Remove stale readers from an earlier shared lock.
  call('DEL', KEYS[2])
else
  call('ZREMRANGEBYSCORE', KEYS[2], '-inf', string.format('(%.0f', now))
end
local till = owner == me and now + left or tonumber(call('ZSCORE', KEYS[2], me) or 0)
local there = till >= now
if join and there then
  return { me, left }
elseif join and KEYS[3] and call('PTTL', KEYS[3]) ~= -2 then
  return { call('GETRANGE', KEYS[3], '0', '40'), call('PTTL', KEYS[3]) }
elseif not there and was_forced() then
  return -2
elseif ARGV[3] == 'stay' and not there then
  return 0
end
local number = 0
if KEYS[4] and not there then
  local old = tonumber(call('ZSCORE', KEYS[4], 't') or 0)
  number = tonumber(ARGV[4])
  if join and number == 0 then
    number = time[1] * 1048576
  end
  if join and old >= number then
    number = old + 128
  end
  if old < number then
    call('ZADD', KEYS[4], string.format('%.0f', number), 't')
  end
end
local to = math.max(till, now + ARGV[2])
-- The lock's key expires with the last reader's share.
if owner ~= shared or to > now + left then
  left = to - now
  call('SET', KEYS[1], shared, 'PX', left)
end
call('ZADD', KEYS[2], string.format('%.0f', to), me)
call('PEXPIRE', KEYS[2], left)
if owner == me then
  redis.pcall('PUBLISH', KEYS[1], '1 freed')
end
return join and number or there and 1 or 2
