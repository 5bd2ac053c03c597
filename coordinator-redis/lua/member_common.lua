-- The members of one group (docs/protocols.md, section 5). An incarnation of a member has the id `incarnation:id`.
--
-- GROUP: hash {members, reports: the two versions; swept: the time of the last sweep; noted: the sum of the versions
-- when CHANGES was last brought up to date; since: the sum from which CHANGES is complete; rejoined: the latest expiry
-- that a repeated join kept although it exceeds that join's TTL}. RECORDS: hash incarnation
-- id -> "instance fixed evicted beat ttl ended reason flaps". EXPIRY: sorted set of the incarnations that have not
-- ended, by the end of their TTL. TOMBSTONES: sorted set of the tombstones, by the time when the end was found. NAMES:
-- hash id -> "last number number …", the numbers of its incarnations; the last one outlives their records (K1).
-- PROFILES, REPORTS: hash incarnation id -> the member's text. NAMED: hash keyspace -> the incarnations that its
-- document names (G7). CHANGES: sorted set of the incarnations, by the sum of both versions at their last change.
-- Times are microseconds of this server's clock.
local GROUP, RECORDS, EXPIRY, NAMES = KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local PROFILES, REPORTS, CHANGES = KEYS[6], KEYS[7], KEYS[8]
-- Heartbeats do not pass these two keys.
local TOMBSTONES, NAMED = KEYS[9], KEYS[10]
local SECOND = 1000000

local function incarnation_id_of(id, incarnation)
  return incarnation .. ':' .. id
end

local function parts_of(incarnation_id)
  return string.match(incarnation_id, '^(%d+):(.*)$')
end

-- The record of an incarnation; nil if there is none.
local function read_record(incarnation_id)
  local text = redis.call('HGET', RECORDS, incarnation_id)
  if not text then
    return nil
  end
  local record = {}
  record.instance, record.fixed, record.evicted, record.beat, record.ttl, record.ended, record.reason, record.flaps =
    string.match(text, '^(%x+) (%d) (%d) (%d+) (%d+) (%d+) (%S+) (%d+)$')
  record.expires = tonumber(redis.call('ZSCORE', EXPIRY, incarnation_id) or nil)
  record.is_ended = record.ended ~= '0'
  if not record.is_ended and not record.expires then
    return nil
  end
  record.is_live = not record.is_ended and record.expires > now
  return record
end

local function write_record(incarnation_id, record)
  redis.call('HSET', RECORDS, incarnation_id, table.concat({
    record.instance, record.fixed, record.evicted, record.beat, record.ttl, record.ended, record.reason, record.flaps,
  }, ' '))
end

-- The last incarnation of a name, nil if there was none; and the incarnations that have records, oldest first.
local function read_name(id)
  local list = {}
  for incarnation in string.gmatch(redis.call('HGET', NAMES, id) or '', '%d+') do
    list[#list + 1] = incarnation
  end
  return table.remove(list, 1), list
end

local function write_name(id, last, incarnations)
  redis.call('HSET', NAMES, id, last .. ' ' .. table.concat(incarnations, ' '))
end

-- Both versions, their sum, and the sum since which all changes are recorded: a program of an older version records
-- none.
local function versions()
  local known = redis.call('HMGET', GROUP, 'members', 'reports', 'noted', 'since')
  local sum = tonumber(known[1] or 0) + tonumber(known[2] or 0)
  local since = tonumber(known[4] or 0)
  if known[1] and tonumber(known[3] or -1) ~= sum then
    since = sum
    redis.call('HSET', GROUP, 'noted', number(sum), 'since', number(since))
  end
  return known[1] or '0', known[2] or '0', sum, since
end

-- Raises the versions and notifies the group's channel: `m`. `changed`: the incarnations whose changes other members
-- need to know.
local function bump_versions(channel, members, reports, changed)
  if not members and not reports then
    return
  end
  local old_members, old_reports, sum = versions()
  local new_members, new_reports = old_members, old_reports
  local is_new = old_members == '0'
  if members or old_members == '0' then
    new_members = next_number(old_members, '')
  end
  if reports or old_reports == '0' then
    new_reports = next_number(old_reports, '')
  end
  redis.call('HSET', GROUP, 'members', new_members, 'reports', new_reports, 'noted', number(tonumber(new_members) + tonumber(new_reports)))
  if is_new then
    -- Members that knew an earlier group of this name must read everything.
    redis.call('HSET', GROUP, 'since', number(tonumber(new_members) + tonumber(new_reports)))
  end
  for _, incarnation_id in ipairs(changed) do
    redis.call('ZADD', CHANGES, number(sum + 1), incarnation_id)
  end
  redis.call('PUBLISH', channel, 'm')
end

-- The expiry of an incarnation, shortened if the clock stepped back.
local function member_expiry(incarnation_id, expires)
  local record = read_record(incarnation_id)
  if record and expires <= now + record.ttl then
    return expires
  end
  local is_bound_by_ttl = record and expires > tonumber(redis.call('HGET', GROUP, 'rejoined') or 0)
  return shortened(expires, is_bound_by_ttl and tonumber(record.ttl))
end

-- R3: shortens the expiries of all members if the last of them shows that the clock stepped back.
local function repair_expiries()
  local last = redis.call('ZRANGE', EXPIRY, -1, -1, 'WITHSCORES')
  if not last[1] or member_expiry(last[1], tonumber(last[2])) == tonumber(last[2]) then
    return
  end
  local live, changed = redis.call('ZRANGEBYSCORE', EXPIRY, number(now), '+inf', 'WITHSCORES'), {}
  for place = 1, #live, 2 do
    redis.call('ZADD', EXPIRY, number(member_expiry(live[place], tonumber(live[place + 1]))), live[place])
    changed[#changed + 1] = live[place]
  end
  bump_versions(string.sub(GROUP, 1, -#'group:' - 1) .. 'bell', true, false, changed)
end

-- Makes a tombstone of an incarnation that ended at this time.
local function mark_ended(incarnation_id, record, reason, at)
  local id = select(2, parts_of(incarnation_id))
  local flaps = reason == 'expired' and 1 or 0
  local _, incarnations = read_name(id)
  for _, incarnation in ipairs(incarnations) do
    local other = read_record(incarnation_id_of(id, incarnation))
    local ended = other and tonumber(other.ended)
    if other and other.reason == 'expired' and ended <= at and at - ended <= 600 * SECOND then
      flaps = flaps + 1
    end
  end
  record.ended, record.reason, record.flaps = number(at), reason, tostring(flaps)
  write_record(incarnation_id, record)
  redis.call('ZREM', EXPIRY, incarnation_id)
  redis.call('ZADD', TOMBSTONES, number(now), incarnation_id)
  -- Every member receives the tombstones, and needs only their identity and keyspaces: drop the report, and the
  -- profile's metadata.
  redis.call('HDEL', REPORTS, incarnation_id)
  local fields = split_fields(redis.call('HGET', PROFILES, incarnation_id))
  -- The fifth field is the number of keyspaces. The metadata follows them: see `encode_profile`.
  for place = #fields, 6 + fields[5], -1 do
    fields[place] = nil
  end
  redis.call('HSET', PROFILES, incarnation_id, join_fields(fields))
end

-- Makes a tombstone of an incarnation that is due. Returns whether it was.
local function mark_ended_if_due(incarnation_id)
  local record = read_record(incarnation_id)
  if not record or record.is_ended or record.is_live then
    return false
  end
  mark_ended(incarnation_id, record, record.evicted == '1' and 'evicted' or 'expired', record.expires)
  return true
end

-- The incarnations that the group's documents name.
local function named_incarnations()
  local named = {}
  for _, text in ipairs(redis.call('HVALS', NAMED)) do
    for _, incarnation_id in ipairs(split_fields(text)) do
      named[incarnation_id] = true
    end
  end
  return named
end

local function forget_incarnation(incarnation_id)
  local incarnation, id = parts_of(incarnation_id)
  redis.call('HDEL', RECORDS, incarnation_id)
  redis.call('HDEL', PROFILES, incarnation_id)
  redis.call('HDEL', REPORTS, incarnation_id)
  redis.call('ZREM', TOMBSTONES, incarnation_id)
  redis.call('ZREM', CHANGES, incarnation_id)
  local last, incarnations = read_name(id)
  local kept = {}
  for _, other in ipairs(incarnations) do
    if other ~= incarnation then
      kept[#kept + 1] = other
    end
  end
  if last then
    write_name(id, last, kept)
  end
end

-- Cleans up, at most once a minute. An incarnation that has been due for a minute becomes a tombstone, because until
-- then it is sent to every member again and again; if a document names it, that takes an hour. A tombstone is removed
-- when its retention has passed, or when there are more than a group may have members and it is one of the oldest; but
-- not while a document names it. Returns the new tombstones.
local function sweep_group(quarantine)
  local swept, tombstones = tonumber(redis.call('HGET', GROUP, 'swept') or 0), {}
  if swept <= now and now - swept < 60 * SECOND then
    return tombstones
  end
  redis.call('HSET', GROUP, 'swept', number(now))
  local hour_ago = now - 3600 * SECOND
  local due = quarantine == 0 and redis.call('ZRANGEBYSCORE', EXPIRY, '-inf', '(' .. number(now - 60 * SECOND), 'WITHSCORES') or {}
  local old = math.max(redis.call('ZCOUNT', TOMBSTONES, '-inf', '(' .. number(hour_ago)), redis.call('ZCARD', TOMBSTONES) - 4096)
  if #due == 0 and old <= 0 then
    return tombstones
  end
  local named, forgotten = named_incarnations(), 0
  for place = 1, #due, 2 do
    local incarnation_id = due[place]
    if redis.call('HEXISTS', RECORDS, incarnation_id) == 0 then
      redis.call('ZREM', EXPIRY, incarnation_id)
    elseif (not named[incarnation_id] or tonumber(due[place + 1]) < hour_ago) and mark_ended_if_due(incarnation_id) then
      tombstones[#tombstones + 1] = incarnation_id
    end
  end
  for _, incarnation_id in ipairs(old > 0 and redis.call('ZRANGE', TOMBSTONES, 0, old - 1) or {}) do
    if not named[incarnation_id] and forgotten < 1000 then
      forget_incarnation(incarnation_id)
      forgotten = forgotten + 1
    end
  end
  return tombstones
end

-- One incarnation as it is sent: the record and its expiry, the profile, the report.
local function news_entry(incarnation_id)
  return {
    incarnation_id, redis.call('HGET', RECORDS, incarnation_id), redis.call('ZSCORE', EXPIRY, incarnation_id) or '0',
    redis.call('HGET', PROFILES, incarnation_id) or '', redis.call('HGET', REPORTS, incarnation_id) or '',
  }
end

-- The recorded store identity.
local function noted_memory()
  local known = redis.call('HMGET', KEYS[1], 'run_id', 'birth')
  return (known[1] or '') .. '/' .. (known[2] or '')
end

-- The changes since the versions that the caller knows, all incarnations that are due, and in any case the incarnation
-- `own`. The whole group if the caller knows nothing, or knows it from another store identity, or if the changes were not
-- recorded. Before that: the time, the identity, both versions, the next expiry of a live member, and the number of
-- incarnations that have not ended.
local function news(known_memory, known_members, known_reports, own)
  local members, reports, _, since = versions()
  local memory, from = noted_memory(), tonumber(known_members) + tonumber(known_reports)
  local unended = redis.call('ZCARD', EXPIRY)
  local first = redis.call('ZRANGEBYSCORE', EXPIRY, '(' .. number(now), '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2] or '0'
  if known_memory ~= memory or from < since or is_below(members, known_members) or is_below(reports, known_reports) then
    return {
      number(now), memory, members, reports, first, unended, 'all',
      { redis.call('HGETALL', RECORDS), redis.call('ZRANGE', EXPIRY, 0, -1, 'WITHSCORES'), redis.call('HGETALL', PROFILES), redis.call('HGETALL', REPORTS) },
    }
  end
  local entries, is_included = {}, {}
  local function include(incarnation_id)
    if not is_included[incarnation_id] and redis.call('HGET', RECORDS, incarnation_id) then
      is_included[incarnation_id] = true
      entries[#entries + 1] = news_entry(incarnation_id)
    end
  end
  if own then
    include(own)
  end
  for _, incarnation_id in ipairs(redis.call('ZRANGEBYSCORE', CHANGES, '(' .. number(from), '+inf')) do
    include(incarnation_id)
  end
  for _, incarnation_id in ipairs(redis.call('ZRANGEBYSCORE', EXPIRY, '-inf', number(now))) do
    include(incarnation_id)
  end
  return { number(now), memory, members, reports, first, unended, 'changes', entries }
end
