-- Extends several exclusive leases that are still on this node, as extend.lua does (P7).
--
-- KEYS     the locks' keys
-- ARGV     their owner tokens, then the TTL in milliseconds
-- Returns  for each lock 1 if it was renewed. Otherwise 0, and extend.lua must be asked for the reason
local call, try, ttl, results = redis.call, redis.pcall, ARGV[#ARGV], {}
local millis = tonumber(ttl)
for index, lock in ipairs(KEYS) do
  results[index] = 0
  if try('GETRANGE', lock, '0', '40') == ARGV[index] then
    if call('PTTL', lock) < millis then
      call('PEXPIRE', lock, ttl)
    end
    results[index] = 1
  end
end
return results
