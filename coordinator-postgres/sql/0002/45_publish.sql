-- Messages from SQL, for programs that are not written in Rust: subscribers get them like all others, and
-- only if the transaction commits.

create function {schema}.check_name(what text, name text) returns void language plpgsql immutable as $$
declare
    size constant integer := coalesce(octet_length(convert_to(name, 'UTF8')), 0);
begin
    if size not between 1 and 512 then
        raise exception 'the % name has % bytes, allowed are 1 to 512', what, size
            using errcode = 'invalid_parameter_value', hint = 'Call publish(group, topic, message) with the names that the subscribers use.';
    end if;
end $$;

-- The stream of this session on a topic, and the next number in it (U1, U21). Both are kept in a setting of
-- the session: a rollback, also to a savepoint, takes the numbers back, so none is ever missing. A stream for
-- each message would make subscribers forget those of others (U3). After a minute another stream begins: no
-- subscriber has forgotten one that is so young. `topic_id` is kept as well, because it takes long to
-- compute.
--
-- A session keeps its settings to its end, so there are only 4,096. Topics that share one start new streams
-- in turn.
create function {schema}.session_stream(wire bytea, is_stored boolean, out instance uuid, out sequence bigint, out topic uuid)
language plpgsql volatile as $$
declare
    -- Subscribers count sent messages, but not stored ones (U11), so these have a stream of their own.
    digest constant text := encode(sha256({schema}.channel()::bytea || wire || is_stored::text::bytea), 'hex');
    setting constant text := 'coordinator.stream_' || left(digest, 3);
    known text[] := string_to_array(current_setting(setting, true), ' ');
begin
    if known[1] = digest and known[2]::float8 > extract(epoch from clock_timestamp()) - 60 then
        instance := known[3];
        sequence := known[4]::bigint + 1;
        topic := known[5];
    else
        known[2] := extract(epoch from clock_timestamp());
        instance := gen_random_uuid();
        sequence := 1;
        if is_stored then
            topic := {schema}.topic_id(wire);
        end if;
    end if;
    perform set_config(setting, concat_ws(' ', digest, known[2], instance, sequence, topic), false);
end $$;

-- Bytes in a packet (U6), always as base64.
create function {schema}.packet_blob(bytes bytea) returns text language sql immutable as $$
    select length(letters) || '~' || letters from translate(encode(bytes, 'base64'), chr(10) || '=', '') as letters
$$;

-- Notifies with a packet, in the format of `src/packet.rs`. A message that does not fit is stored, and
-- sent by reference (U7).
create function {schema}.send_packet(wire bytea, origin bytea, instance uuid, sequence bigint, message bytea) returns void
language plpgsql volatile as $$
declare
    -- The stream's age in microseconds is set higher than it can be: whoever subscribed after its beginning
    -- has missed nothing (U4), however long the transaction takes to commit.
    packet text := 'p11;@' || translate(encode(uuid_send(instance), 'base64'), '+/=', '-_') || '1,' || sequence || ',300000000;'
        || {schema}.packet_blob(origin) || {schema}.packet_blob(wire);
    stored bigint;
begin
    if length(packet) + octet_length(message) * 4 / 3 < 7980 then
        packet := packet || '=' || {schema}.packet_blob(message);
    else
        insert into {schema}.spill (payload) values (message) returning id into stored;
        packet := packet || '&' || stored || ',' || octet_length(message) || ';';
    end if;
    perform pg_catalog.pg_notify({schema}.channel(), packet);
end $$;

create function {schema}.publish(the_group text, the_topic text, message bytea) returns void language plpgsql volatile as $$
declare
    wire constant bytea := convert_to(replace(replace(the_group, '%', '%25'), '/', '%2F') || '/topic/' || the_topic, 'UTF8');
    origin constant bytea := convert_to('sql:' || session_user, 'UTF8');
    -- Whether any process stores messages. All processes receive stored messages (U20), except for programs
    -- of version 1 with a best-effort bus.
    is_stored constant boolean := exists (select from {schema}.log_kept);
    stream record;
begin
    perform {schema}.check_name('group', the_group);
    perform {schema}.check_name('topic', the_topic);
    if message is null then
        raise exception 'the message is null' using errcode = 'null_value_not_allowed', hint = 'An empty message is the text ''''.';
    elsif octet_length(message) > 268435456 then
        raise exception 'the message has % bytes, allowed are 268435456', octet_length(message)
            using errcode = 'program_limit_exceeded', hint = 'Store it in a table of yours, and publish where it is.';
    end if;
    select * into stream from {schema}.session_stream(wire, is_stored);
    if is_stored then
        insert into {schema}.log (topic, name, origin, instance, stream, sequence, age, payload)
            values (stream.topic, wire, origin, stream.instance, 1, stream.sequence, 0, message);
        -- Only a hint, and omitted under the same condition as in `ring`.
        perform pg_catalog.pg_notify({schema}.channel(), 'd' || replace(stream.topic::text, '-', ''))
            where pg_catalog.pg_notification_queue_usage() < 0.9;
    else
        perform {schema}.send_packet(wire, origin, stream.instance, stream.sequence, message);
    end if;
end $$;

create function {schema}.publish(the_group text, the_topic text, message text) returns void language sql volatile as $$
    select {schema}.publish(the_group, the_topic, convert_to(message, 'UTF8'))
$$;
