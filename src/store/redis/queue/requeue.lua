-- Undoes a grant of a round that other clients have won, and restores the client's place in the queue (P32).
--
-- KEYS     those of ../release.lua, then the queue
-- ARGV[1]  owner token    ARGV[2]  the client's member    ARGV[3]  its rank
-- ARGV[4]  for how many milliseconds the queue must last
-- Returns  1 undone, 0 nothing of this owner was there
--
-- Nobody gets the turn. The lock is held on the other nodes, so waiters would only wake each other in a circle.
local function release(KEYS)
  -- include release.lua
end
local queue, deleted = KEYS[#KEYS], release({ KEYS[1], KEYS[3] and KEYS[2] }) % 2
if deleted == 1 then
  redis.call('ZADD', queue, ARGV[3], ARGV[2])
  if redis.call('PTTL', queue) < tonumber(ARGV[4]) then
    redis.call('PEXPIRE', queue, ARGV[4])
  end
end
return deleted
