-- Reads the record of the clients' shared settings or one of their reports, and stores one client's entry in it.
--
-- KEYS[1]  the record: lines of '<id> <first> <last> <expires> <text>', the most recent first
-- ARGV[1]  the entry's id     ARGV[2]  its text     ARGV[3]  its lifetime in milliseconds
--          Without arguments nothing is written
-- Returns  this server's time in milliseconds, and at most eight lines that have not expired
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local lines, since, latest = {}, now, now
for line in string.gmatch(redis.call('GETRANGE', KEYS[1], '0', '32767'), '[^\n]+') do
  local id, first, expires = string.match(line, '^(%S+) (%d+) %d+ (%d+) ')
  if id and tonumber(expires) > now then
    if id == ARGV[1] then
      since = tonumber(first)
    elseif #lines < (ARGV[1] and 7 or 8) then
      lines[#lines + 1] = line
      latest = math.max(latest, tonumber(expires))
    end
  end
end
if ARGV[1] then
  local expires = now + ARGV[3]
  table.insert(lines, 1, ARGV[1] .. string.format(' %.0f %.0f %.0f ', since, now, expires) .. ARGV[2])
  redis.call('SET', KEYS[1], table.concat(lines, '\n'), 'PX', string.format('%.0f', math.max(latest, expires) - now))
end
return { now, table.concat(lines, '\n') }
