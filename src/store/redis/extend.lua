-- Extends a lease on this node (P7). Never shortens, never touches another owner's key.
--
-- KEYS[1]  the lock's key     KEYS[2]  its tombstone, if it can have one    KEYS[3]  its register, only with fencing
-- ARGV[1]  owner token        ARGV[2]  TTL in milliseconds    ARGV[3]  '1': set an absent key again
-- ARGV[4]  the last number of the holder's block: stored before the key is set again
-- ARGV[5]  the tombstone, in place of KEYS[2] if it lies in another slot. A server that cannot read it has none.
-- Returns  1 renewed, 2 set again, 0 absent and left so, -1 held by another owner, -2 released by force
local call = redis.call
local owner = call('GETRANGE', KEYS[1], '0', '40')
if owner == ARGV[1] then
  -- PEXPIRE GT would do this in one command, but needs Redis 7.0.
  if call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    call('PEXPIRE', KEYS[1], ARGV[2])
  end
  return 1
end
local tombstone = KEYS[2] or ARGV[5]
local removed = tombstone and redis.pcall('GETRANGE', tombstone, '0', '-1')
if type(removed) == 'string' and string.find(removed, ARGV[1], 1, true) then
  return -2
elseif owner ~= '' or call('PTTL', KEYS[1]) ~= -2 then
  return -1
elseif ARGV[3] ~= '1' then
  return 0
end
if KEYS[3] and tonumber(call('ZSCORE', KEYS[3], 't') or 0) < tonumber(ARGV[4]) then
  call('ZADD', KEYS[3], ARGV[4], 't')
end
call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 2
