-- The operations on a lock's queue of waiting clients (P32). The other scripts of this folder include this file
-- after they have set `lock` and `queue` to the two keys.
--
-- The queue is a sorted set. A member is the channel of a client, which ends in the client's 16-digit id. Its
-- score is its rank, which is odd for a reader. A reservation is a value of the lock's key: 23 times 'f', then
-- 'f' for a writer or 'e' for readers, then the id of the client that it is for.
local call, SHARED, RESERVED, TURN_MS = redis.call, string.rep('0', 40), string.rep('f', 23), 100

-- Returns the member at `index`, and whether it is a reader.
local function entry(index)
  local found = call('ZRANGE', queue, index, index, 'WITHSCORES')
  return found[1], found[1] and found[2] % 2 == 1
end

-- Sends `what` to the client at `index`. Clients that no longer listen are dropped on the way. Stops at
-- `caller`, who needs no message, and with `readers_only` at a writer. Returns the same as `entry`.
local function notify(index, what, caller, readers_only)
  while true do
    local member, reads = entry(index)
    if not member or member == caller or readers_only and not reads then
      return
    elseif call('PUBLISH', member, '1 ' .. what .. ' ' .. lock) > 0 then
      return member, reads
    end
    call('ZREM', queue, member)
  end
end

-- Gives the turn to the first writer, or to all readers at the front, and reserves the lock for them if it is
-- free. They leave the queue at once, so one that misses its turn is in nobody's way afterwards. Returns
-- whether anybody got the turn.
local function give_turn(caller, readers_only)
  local first, reads = notify(0, 'turn 0', caller, readers_only)
  local member = first
  while member do
    call('ZREM', queue, member)
    member = reads and notify(0, 'turn 0', caller, true)
  end
  return first and (call('SET', lock, RESERVED .. (reads and 'e' or 'f') .. first:sub(-16), 'NX', 'PX', TURN_MS) or true)
end
