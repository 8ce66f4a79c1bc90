-- Extends several exclusive leases that are still on this node, as extend.lua does (P7).
--
-- KEYS     the locks' keys
-- ARGV     their owner tokens, then the TTL in milliseconds
-- Returns  for each lock 1 if it was renewed. Otherwise 0, and extend.lua must be asked for the reason
local call, try, ttl, results = redis.call, redis.pcall, ARGV[#ARGV], {}
-- PEXPIRE GT saves a command in the usual case. It came with Redis 7.0, as this constant did.
local has_gt = redis.REDIS_VERSION_NUM
for index, lock in ipairs(KEYS) do
  results[index] = 0
  if try('GETRANGE', lock, '0', '40') == ARGV[index] then
    if not (has_gt and try('PEXPIRE', lock, ttl, 'GT') == 1) and call('PTTL', lock) < tonumber(ttl) then
      call('PEXPIRE', lock, ttl)
    end
    results[index] = 1
  end
end
return results
