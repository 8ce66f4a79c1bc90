-- The operations on a lock's queue of waiting clients (P32). The other scripts of this folder include this file
-- after they have set `lock` and `queue` to the two keys.
--
-- The queue is a sorted set. A member is the channel of a client, which ends in the client's 16-digit id. Its
-- score is its rank, which is odd for a reader. The next four bits of a rank lengthen a distant client's turn.
local call = redis.call

-- What PTTL returns for an absent key.
local NO_KEY = -2
-- The value of the lock's key while readers hold it.
local SHARED = string.rep('0', 40)
-- A reservation is a value of the lock's key: RESERVED, one digit for its kind, and the id of a client.
local RESERVED, FOR_CLIENT, FOR_READERS = string.rep('f', 23), 'f', 'e'
-- How long a reservation lasts: TURN_MS, or up to MAX_TURNS times that for a distant client.
local TURN_MS, MAX_TURNS = 100, 16

local function id_of(member_or_reservation)
  return member_or_reservation:sub(-16)
end

local function is_reservation(value)
  return value:sub(1, #RESERVED) == RESERVED
end

local function is_reserved_for(value, member)
  return is_reservation(value) and id_of(value) == id_of(member)
end

local function turn_ms(rank)
  return TURN_MS * (1 + math.floor(rank / 2) % MAX_TURNS)
end

-- Returns the member at `index`, whether it is a reader, and its rank.
local function entry(index)
  local found = call('ZRANGE', queue, index, index, 'WITHSCORES')
  return found[1], found[1] and found[2] % 2 == 1, found[2]
end

-- Sends `what` to the client at `index`. Clients that no longer listen are dropped on the way. Stops at
-- `caller`, who needs no message, and with `readers_only` at a writer. Returns the same as `entry`.
local function notify(index, what, caller, readers_only)
  while true do
    local member, reads, rank = entry(index)
    if not member or member == caller or readers_only and not reads then
      return
    elseif call('PUBLISH', member, '1 ' .. what .. ' ' .. lock) > 0 then
      return member, reads, rank
    end
    call('ZREM', queue, member)
  end
end

-- Gives the turn to the first writer, or to all readers at the front, and reserves the lock for them if it is
-- free. They leave the queue at once, so a client that misses its turn blocks no other afterwards. Returns
-- whether a client got the turn.
--
-- A distant reader gets a free lock alone, and calls the others when it has it. Otherwise nearer readers could be
-- done, and have passed the lock to a writer, before it arrives.
local function give_turn(caller, readers_only)
  local first, reads, rank = notify(0, 'turn 0', caller, readers_only)
  if not first then
    return false
  end
  local member, turn = first, turn_ms(rank)
  local together = reads and (readers_only or turn == TURN_MS)
  while member do
    call('ZREM', queue, member)
    member = together and notify(0, 'turn 0', caller, true)
  end
  call('SET', lock, RESERVED .. (together and FOR_READERS or FOR_CLIENT) .. id_of(first), 'NX', 'PX', turn)
  return true
end
