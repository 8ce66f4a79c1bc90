-- A reader's grant through the queue: see grant.lua in this folder.
local function grant(KEYS)
  -- include share.lua
end
-- include queue/grant.lua
