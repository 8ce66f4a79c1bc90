-- Stores a marker, its origin and the epoch, unless one of them has changed since observe.lua read it (P10).
--
-- KEYS[1..3]  the marker, the origin and the epoch
-- ARGV[1..3]  their values as observed; '' for a missing key
-- ARGV[4..6]  their new values; '' deletes the key. '@' stands for this server's TIME in milliseconds and '<' for
--             one less, so that a loss of data between the two scripts is not dated before it happened
-- Returns     1 if they were stored, 0 if another client was first
local call = redis.call
for i = 1, 3 do
  local stored = redis.pcall('GETRANGE', KEYS[i], '0', i == 1 and '200' or '511')
  if (type(stored) == 'string' and stored or '') ~= ARGV[i] then
    return 0
  end
end
local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local times = { ['@'] = string.format('%.0f', now), ['<'] = string.format('%.0f', now - 1) }
for i = 1, 3 do
  local value = string.gsub(ARGV[i + 3], '[@<]', times)
  if value == '' and ARGV[i] ~= '' then
    call('DEL', KEYS[i])
  elseif value ~= ARGV[i] then
    call('SET', KEYS[i], value)
  end
end
return 1
