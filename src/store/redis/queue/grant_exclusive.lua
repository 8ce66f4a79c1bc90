-- A writer's grant through the queue: see grant.lua in this folder.
local function grant(KEYS)
  -- include grant.lua
end
-- include queue/grant.lua
