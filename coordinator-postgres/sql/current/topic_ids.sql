-- A PL/pgSQL port of 128-bit XXH3, so that messages published from SQL get the same topic ID as
-- `id_of` in `src/names.rs` computes.
--
-- Unsigned 64-bit values are stored bit for bit in `bigint`. The helpers use PL/pgSQL because they
-- would be twice as slow if written as SQL functions.

-- Returns a topic's ID. The name includes its group prefix, so inputs under 9 bytes can't occur.
create or replace function {schema}.topic_id(wire bytea)
returns uuid language plpgsql immutable as $$
declare
    tagged constant bytea := decode('746f70696300', 'hex') || wire;
begin
    return case when octet_length(tagged) <= 16 then {schema}.xxh3_short(tagged)
        when octet_length(tagged) <= 240 then {schema}.xxh3_middle(tagged)
        else {schema}.xxh3_long(tagged) end;
end $$;

-- Hashes 9 to 16 bytes.
create or replace function {schema}.xxh3_short(bytes bytea)
returns uuid language plpgsql immutable as $$
declare
    prime_2 constant bigint := x'C2B2AE3D27D4EB4F'::bigint;
    size constant integer := octet_length(bytes);
    low bigint := {schema}.xxh3_word(bytes, 0);
    high bigint := {schema}.xxh3_word(bytes, size - 8);
    product numeric := {schema}.xxh3_product(
        low # high # {schema}.xxh3_secret(32) # {schema}.xxh3_secret(40),
            x'9E3779B185EBCA87'::bigint);
begin
    high := high # {schema}.xxh3_secret(48) # {schema}.xxh3_secret(56);
    high := {schema}.xxh3_low({schema}.xxh3_high(product)::numeric + high
        + (high & 4294967295) * 2246822518::numeric);
    low := {schema}.xxh3_low(product + ((size - 1)::bigint << 54))
        # {schema}.xxh3_word(decode(lpad(to_hex(high), 16, '0'), 'hex'), 0);
    product := {schema}.xxh3_product(low, prime_2);
    return {schema}.xxh3_id(
        {schema}.xxh3_avalanche({schema}.xxh3_low(product)),
        {schema}.xxh3_avalanche({schema}.xxh3_low({schema}.xxh3_high(product)
            + high::numeric * prime_2)));
end $$;

-- Hashes 17 to 240 bytes.
create or replace function {schema}.xxh3_middle(bytes bytea)
returns uuid language plpgsql immutable as $$
declare
    prime_1 constant numeric := x'9E3779B185EBCA87'::bigint;
    size constant integer := octet_length(bytes);
    low bigint := {schema}.xxh3_low(size * prime_1);
    high bigint := 0;
    one integer;
    other integer;
    key integer;
begin
    for one, other, key in
        -- For inputs of up to 128 bytes, pair blocks from both ends. For longer inputs, process the
        -- blocks in order and then repeat the last 32 bytes.
        select 16 * i, size - 16 * (i + 1), 32 * i from generate_series((size - 1) / 32, 0, -1) as i
            where size <= 128
        union all
        select 32 * i, 32 * i + 16, case when i < 4 then 32 * i else 32 * i - 125 end
            from generate_series(0, size / 32 - 1) as i where size > 128
        union all
        select size - 16, size - 32, 103 where size > 128
    loop
        if size > 128 and key = 3 or size < 160 and key = 103 then
            low := {schema}.xxh3_avalanche(low);
            high := {schema}.xxh3_avalanche(high);
        end if;
        low := {schema}.xxh3_mix(low, bytes, one, other, key);
        high := {schema}.xxh3_mix(high, bytes, other, one, key + 16);
    end loop;
    return {schema}.xxh3_id(
        {schema}.xxh3_avalanche({schema}.xxh3_low(low::numeric + high)),
        {schema}.xxh3_low(-{schema}.xxh3_avalanche({schema}.xxh3_low(
            low * prime_1 + high * x'85EBCA77C2B2AE63'::bigint::numeric
                + size * x'C2B2AE3D27D4EB4F'::bigint::numeric
        ))::numeric));
end $$;

-- Hashes more than 240 bytes.
create or replace function {schema}.xxh3_long(bytes bytea)
returns uuid language plpgsql immutable as $$
declare
    size constant integer := octet_length(bytes);
    last constant integer := (size - 1) / 64;
    sums bigint[] := array[
        x'C2B2AE3D'::bigint, x'9E3779B185EBCA87'::bigint, x'C2B2AE3D27D4EB4F'::bigint,
            x'165667B19E3779F9'::bigint,
        x'85EBCA77C2B2AE63'::bigint, x'85EBCA77'::bigint, x'27D4EB2F165667C5'::bigint,
            x'9E3779B1'::bigint
    ];
    low bigint := {schema}.xxh3_low(size * sums[2]::numeric);
    high bigint := {schema}.xxh3_low(-1 - size * sums[3]::numeric);
    word bigint;
    key bigint;
begin
    for i in 0 .. last loop
        for j in 0 .. 7 loop
            -- The last stripe may overlap the previous one.
            word := {schema}.xxh3_word(bytes, 8 * j + case when i = last then size - 64
                else 64 * i end);
            key := word # {schema}.xxh3_secret(8 * j + case when i = last then 121
                else 8 * (i % 16) end);
            sums[1 + (j # 1)] := {schema}.xxh3_low(sums[1 + (j # 1)]::numeric + word);
            sums[1 + j] := {schema}.xxh3_low(sums[1 + j]
                + (key & 4294967295)::numeric * (key >> 32 & 4294967295));
        end loop;
        for j in 0 .. 7 loop
            exit when i % 16 < 15 or i = last;
            word := sums[1 + j] # (sums[1 + j] >> 47 & 131071) # {schema}.xxh3_secret(128 + 8 * j);
            sums[1 + j] := {schema}.xxh3_low(word * 2654435761::numeric);
        end loop;
    end loop;
    for j in 0 .. 3 loop
        low := {schema}.xxh3_low(low::numeric + {schema}.xxh3_fold(
            sums[2 * j + 1] # {schema}.xxh3_secret(11 + 16 * j),
                sums[2 * j + 2] # {schema}.xxh3_secret(19 + 16 * j)));
        high := {schema}.xxh3_low(high::numeric + {schema}.xxh3_fold(
            sums[2 * j + 1] # {schema}.xxh3_secret(117 + 16 * j),
                sums[2 * j + 2] # {schema}.xxh3_secret(125 + 16 * j)));
    end loop;
    return {schema}.xxh3_id({schema}.xxh3_avalanche(low), {schema}.xxh3_avalanche(high));
end $$;

-- Adds the 16 bytes at `at` to an accumulator, and mixes in the 16 bytes at `other`.
create or replace function {schema}.xxh3_mix(
    sum bigint, bytes bytea, at integer, other integer, key integer
)
returns bigint
language plpgsql immutable as $$ begin
    return {schema}.xxh3_low(sum::numeric + {schema}.xxh3_fold(
            {schema}.xxh3_word(bytes, at) # {schema}.xxh3_secret(key),
                {schema}.xxh3_word(bytes, at + 8) # {schema}.xxh3_secret(key + 8)
        )) # {schema}.xxh3_low({schema}.xxh3_word(bytes, other)::numeric
            + {schema}.xxh3_word(bytes, other + 8));
end $$;

-- Applies the final bit mixing step.
create or replace function {schema}.xxh3_avalanche(number bigint)
returns bigint language plpgsql immutable as $$
declare
    mixed constant bigint := {schema}.xxh3_low((number
        # (number >> 37 & 134217727)) * 1609587791953885689::numeric);
begin
    return mixed # (mixed >> 32 & 4294967295);
end $$;

-- XORs the two halves of a 128-bit product.
create or replace function {schema}.xxh3_fold(one bigint, other bigint)
returns bigint language plpgsql immutable as $$
declare
    product constant numeric := {schema}.xxh3_product(one, other);
begin
    return {schema}.xxh3_low(product) # {schema}.xxh3_high(product);
end $$;

-- Multiplies two unsigned 64-bit values.
create or replace function {schema}.xxh3_product(one bigint, other bigint)
returns numeric language plpgsql immutable as $$ begin
    return mod(one + 18446744073709551616, 18446744073709551616) * mod(other + 18446744073709551616,
        18446744073709551616);
end $$;

-- Returns the low 64 bits.
create or replace function {schema}.xxh3_low(number numeric)
returns bigint language plpgsql immutable as $$ begin
    return mod(mod(number, 18446744073709551616) + 27670116110564327424,
        18446744073709551616) - 9223372036854775808;
end $$;

-- Returns bits 64 to 127 of a non-negative number.
create or replace function {schema}.xxh3_high(number numeric)
returns bigint language plpgsql immutable as $$ begin
    return {schema}.xxh3_low(div(number, 18446744073709551616));
end $$;

-- Reads 8 little-endian bytes at an offset.
create or replace function {schema}.xxh3_word(bytes bytea, at integer)
returns bigint language plpgsql immutable as $$ begin
    return get_byte(bytes, at + 7)::bigint << 8 | get_byte(bytes, at + 6) << 8 | get_byte(bytes,
        at + 5) << 8 | get_byte(bytes, at + 4)
        << 8 | get_byte(bytes, at + 3) << 8 | get_byte(bytes, at + 2) << 8 | get_byte(bytes,
            at + 1) << 8 | get_byte(bytes, at);
end $$;

-- Reads 8 bytes of the default XXH3 secret.
create or replace function {schema}.xxh3_secret(at integer)
returns bigint language plpgsql immutable as $$ begin
    return {schema}.xxh3_word(decode(
        'b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221b8084674f743248ee03590e6813a264c'
        '3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364'
        'eac5ac8334d3ebc3c581a0fffa1363eb170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e',
        'hex'), at);
end $$;

-- Combines two 64-bit halves into a UUID.
create or replace function {schema}.xxh3_id(low bigint, high bigint)
returns uuid language plpgsql immutable as $$ begin
    return lpad(to_hex(high), 16, '0') || lpad(to_hex(low), 16, '0');
end $$;
