-- Deletes the lock's key regardless of its owner, for an operator, names that owner in a tombstone (P6), and tells the
-- lock's waiters.
--
-- KEYS[1]  the lock's key, which is also the channel of its notifications    KEYS[2]  its label
-- KEYS[3]  its tombstone: the owner tokens that were removed, newest first    KEYS[4]  its readers
-- ARGV[1]  the channel of all clients, which wakes those in the lock's queue (P32)
-- Returns  { owner, PTTL, label } as they were; an error where the key is of another type
--
-- A key that is not a lock is left alone. The delete comes before the other writes, which a server at its memory limit
-- would otherwise refuse. The register stays, so that the next token is larger than that of a holder that still
-- believes it has the lock.
local call, try = redis.call, redis.pcall
local owner = try('GETRANGE', KEYS[1], '0', '40')
if type(owner) == 'table' then
  return owner
end
local answer = { owner, call('PTTL', KEYS[1]), try('GETRANGE', KEYS[2], '0', '300') }
if #owner == 40 and not string.find(owner, '[^0-9a-f]') then
  call('DEL', KEYS[1])
  -- An error, as from a missing permission, is a table without members.
  local removed = owner == string.rep('0', 40) and table.concat(try('ZRANGE', KEYS[4], '0', '-1')) or owner
  -- An earlier holder may not have noticed its own removal yet. Keeping only 100 of them bounds the key's size.
  local earlier = try('GETRANGE', KEYS[3], '0', '3999')
  if type(earlier) == 'string' then
    -- The lease ends with its key. The extra minute is for a holder that extends it on nodes that have lost their data.
    local lasts = math.max(answer[2] + 60000, call('PTTL', KEYS[3]))
    try('SET', KEYS[3], removed .. earlier, 'PX', string.format('%.0f', lasts))
  end
  try('PUBLISH', KEYS[1], '1 freed')
  try('PUBLISH', ARGV[1], '1 forced ' .. KEYS[1])
end
return answer
