-- Releases several exclusive locks, each as release.lua in this folder does.
--
-- KEYS     the locks' keys, then their queues
-- ARGV     their owner tokens. With none, the call only shows that the server accepts its keys
-- Returns  for each lock what release.lua returns, or the error that reading its key gave
--
-- The usual lock, which is still ours and which nobody waits for, shares one DEL with the others. For one that has
-- listeners the notification is sent twice, which does no harm.
local function release_one(KEYS, ARGV)
  -- include queue/release.lua
end
local call, try, count, results, unwanted = redis.call, redis.pcall, #ARGV, {}, {}
-- These commands are optional for the user, and only Redis 7 can check that quietly.
local function optional(command, first, ...)
  local is_known, is_allowed = pcall(redis.acl_check_cmd, command, first)
  return is_known and is_allowed and try(command, first, ...) or {}
end
-- One call can show that no lock has a queue. In a large batch, three more show the owners and that nobody listens, which
-- saves two calls for each lock. NUMSUB does not count the subscribers of patterns.
local no_queues, owners, listeners = optional('EXISTS', unpack(KEYS, count + 1)) == 0, {}, {}
if no_queues and count >= 8 and optional('PUBSUB', 'NUMPAT') == 0 then
  owners, listeners = optional('MGET', unpack(KEYS, 1, count)), optional('PUBSUB', 'NUMSUB', unpack(KEYS, 1, count))
end
for index = 1, count do
  local lock, queue = KEYS[index], KEYS[count + index]
  local owner = owners[index] or try('GETRANGE', lock, '0', '40')
  if type(owner) ~= 'string' then
    results[index] = owner
  elseif owner == ARGV[index] and (no_queues or call('PTTL', queue) == -2)
    and (listeners[2 * index] == 0 or try('PUBLISH', lock, '1 freed') == 0) then
    results[index], unwanted[#unwanted + 1] = 1, lock
  else
    results[index] = release_one({ lock, queue }, { ARGV[index] })
  end
end
if unwanted[1] then
  call('DEL', unpack(unwanted))
end
return results
