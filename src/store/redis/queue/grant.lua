-- Grants a lock to a client whose turn it is, and otherwise keeps that client's place in the queue (P32).
--
-- KEYS     those of ../grant.lua or ../share.lua, then the lock's readers, then the queue
-- ARGV     those of ../grant.lua or ../share.lua, then 1 if the lock had no holder when the client last looked,
--          the client's member, its rank, and for how many milliseconds the queue must last
-- Returns  as ../grant.lua if the lock is granted, or if this user may not use the queue;
--          { owner, milliseconds until the client should check again, watch, ahead } if it waits in the queue.
--          `watch` is 1 if the client must listen on the lock's channel, as the holder will not wake it (P33).
--          `ahead` is a lower bound for the number of clients before it.
--
-- `grant` is defined by the script that includes this file. The queue can only hold a grant back, by a
-- reservation in the lock's key, and the only key that it deletes is a reservation.
local lock, readers, queue = KEYS[1], KEYS[#KEYS - 1], KEYS[#KEYS]
local grant_keys, saw_no_holder, me, rank, keep_ms = { unpack(KEYS, 1, #KEYS - 2) }, unpack(ARGV, #ARGV - 3)
-- include queue/common.lua

-- The clients behind the first one only check their place this often.
local BACKUP_CHECK_MS = 2000
-- The front of the queue is this many members. A client that is further back reads no more of it, so that its
-- check costs the same in a queue of any length.
local FRONT = 16
-- The most members that the first client tests for a listener, and that one roll call reaches.
local MAX_SWEEP = 1000
-- Digits 9 to 14 of an owner token whose release wakes the queue.
local WAKES_QUEUE = '51e0e1'
-- The index of the writer intent among the keys of ../share.lua.
local INTENT_KEY = 3

local reads, holder = rank % 2 == 1, redis.pcall('GETRANGE', lock, '0', '40')

-- Puts the client into the queue, and returns whether it is new there. Fails before it writes if this user lacks a
-- command of the queue, or if the lock's key is no string.
local function enter()
  entry(0)
  call('ZREM', queue, '')
  assert(type(holder) == 'string')
  return call('ZADD', queue, rank, me) == 1
end

-- Returns a flat list in which members and their ranks alternate.
local function page(start, count)
  return call('ZRANGE', queue, start, start + count - 1, 'WITHSCORES')
end

-- The number of clients ahead of this one, or `limit` if there are more.
local function count_ahead(limit)
  local front = page(0, limit)
  for index = 1, #front, 2 do
    if front[index] == me then
      return (index - 1) / 2
    end
  end
  return limit
end

-- For a reader: whether the first writer in the queue is ahead of it, and whether it is behind it. A reader behind
-- the front waits as if behind a writer: the readers before it call it when they get the lock.
local function find_writer()
  for start = 0, math.huge, FRONT do
    local found = page(start, FRONT)
    for index = 2, #found, 2 do
      if found[index] % 2 == 0 then
        local is_ahead = tonumber(found[index]) < tonumber(rank)
        return is_ahead, not is_ahead
      end
    end
    if #found < 2 * FRONT then
      return false, false
    elseif tonumber(found[#found]) < tonumber(rank) then
      return true, false
    end
  end
end

local function may_take_reservation(writer_ahead)
  local kind = holder:sub(#RESERVED + 1, #RESERVED + 1)
  return is_reserved_for(holder, me) or reads and kind == FOR_READERS and not writer_ahead
end

-- Whether clients outside the queue listen on the lock's own channel.
local function has_outsiders()
  return (redis.pcall('PUBSUB', 'NUMSUB', lock)[2] or 0) > 0
end

-- Drops those of the first `count` clients that no longer listen. Returns whether there were any.
local function drop_departed(count)
  local found, members, has_dropped = page(0, count), {}, false
  for index = 1, #found, 2 do
    members[#members + 1] = found[index]
  end
  local listeners = call('PUBSUB', 'NUMSUB', unpack(members))
  for index, member in ipairs(members) do
    if member ~= me and listeners[2 * index] == 0 then
      call('ZREM', queue, member)
      has_dropped = true
    end
  end
  return has_dropped
end

-- Drops clients that no longer listen: at the head of the queue, or in the whole queue if this client is first. Returns
-- the same as `count_ahead`. A user without PUBSUB drops none.
local function sweep()
  while true do
    local ahead = count_ahead(FRONT)
    local is_done, has_dropped = pcall(drop_departed, ahead == 0 and MAX_SWEEP or 1)
    if ahead == 0 or not (is_done and has_dropped) then
      return ahead
    end
  end
end

-- Takes all clients ahead of this one out of the queue, and tells them to ask now. The live ones thus come back at
-- once with their old ranks, and the stopped ones together cost one turn.
local function call_roll()
  for _ = 1, MAX_SWEEP do
    local member = notify(0, 'turn 0', me)
    if not member then
      return
    end
    call('ZREM', queue, member)
  end
end

-- Whether the release of `owner`, or of each reader, will give the turn to the first client.
local function wakes_queue(owner)
  for _, one in ipairs(owner == SHARED and call('ZRANGE', readers, 0, -1) or { owner }) do
    if one:sub(9, 14) ~= WAKES_QUEUE and not is_reservation(one) then
      return false
    end
  end
  return true
end

-- 1. Enter the queue.
local may_queue, is_new = pcall(enter)
if not may_queue then
  return grant(grant_keys)
elseif call('PTTL', queue) < tonumber(keep_ms) then
  call('PEXPIRE', queue, keep_ms)
end
local writer_ahead, writer_behind = false, false
-- While a writer holds the lock no reader can get it, so the reader's position in the queue does not matter.
if reads and (holder == '' or holder == SHARED or is_reservation(holder)) then
  writer_ahead, writer_behind = find_writer()
end

-- 2. Remove the reservation if it is this client's turn, and reserve the lock if the turn is another's.
local gave_turn = false
if is_reservation(holder) then
  if may_take_reservation(writer_ahead) then
    call('DEL', lock)
  end
elseif holder == '' and (writer_ahead or not reads) then
  if is_new and entry(0) ~= me and has_outsiders() then
    -- The last release left the lock unreserved for clients outside the queue, and a newcomer must not reserve it.
    local no_client = RESERVED .. FOR_CLIENT .. string.rep('f', 16)
    return { no_client, entry(1) == me and TURN_MS or BACKUP_CHECK_MS, 0, 1 }
  end
  -- The lock is free without a reservation, so a turn was missed. It goes to the first waiter.
  local is_done, is_given = pcall(give_turn, me)
  gave_turn = is_done and is_given
  if gave_turn and saw_no_holder == '1' then
    pcall(call_roll)
  end
end
if writer_behind then
  -- The writer intent is taken to be that of the writer behind, which must not block this reader.
  grant_keys[INTENT_KEY] = false
end

-- 3. Ask for the lock. A reader that gets it calls the readers behind it.
local result = grant(grant_keys)
if type(result) == 'number' then
  call('ZREM', queue, me)
  if reads then
    pcall(give_turn, nil, true)
  end
  return result
end

-- 4. Tell the client how to wait.
local ahead = is_new and count_ahead(1) or sweep()
local owner, left, watch = result[1], result[2], false
if ahead == 0 then
  watch = not wakes_queue(owner)
elseif gave_turn then
  -- The clients ahead may all have stopped, so this one checks again when the reservation ends.
  ahead = 0
elseif left > BACKUP_CHECK_MS or is_reservation(owner) then
  left = BACKUP_CHECK_MS
end
return { owner, left, watch and 1 or 0, ahead }
