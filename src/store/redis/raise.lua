-- Raises the register where the lock's key is ours (P9).
--
-- KEYS[1]  the lock's key    KEYS[2]  its register
-- KEYS[3]  who shares the lock, for an owner who does (P18)
-- ARGV[1]  owner token       ARGV[2]  what the register must store at least, a multiple of 128
-- ARGV[3]  '1': and a number that it never stored
-- Returns  what it stores now, or -1: the key is not ours
--
-- The key is looked at in the same step: once another owner has it, that owner's token is taken, and
-- to raise the register for us would void the order of tokens.
local owner = redis.call('GETRANGE', KEYS[1], '0', '40')
local shares = KEYS[3] and owner == string.rep('0', 40) and redis.call('ZSCORE', KEYS[3], ARGV[1])
if owner ~= ARGV[1] and not shares then
  return -1
end
local old, number = tonumber(redis.call('ZSCORE', KEYS[2], 't') or 0), tonumber(ARGV[2])
if old >= number then
  if ARGV[3] ~= '1' then
    return old
  end
  number = old + 128
end
redis.call('ZADD', KEYS[2], string.format('%.0f', number), 't')
return number
