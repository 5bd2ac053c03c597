#!/usr/bin/env bash
# Records the data that a release writes, in tests/data/COMMIT. See ../README.md.
# Usage: record.sh CHECKOUT POSTGRES_URL REDIS_PORT
set -euo pipefail
checkout=$(realpath "$1") postgres=$2 redis_port=$3
here=$(dirname "$(realpath "$0")")
out=$here/../$(git -C "$checkout" rev-parse --short=7 HEAD)
sources=$checkout/coordinator-cli/src/bin/record
scratch=$(mktemp -d)
trap 'rm -r "$scratch" "$sources"' EXIT

mkdir -p "$sources"
cp "$here/main.rs" "$here/../../integration/tests/released/inventory.rs" "$sources"
(cd "$checkout" && cargo build -p coordinator-cli --bin record)
mkdir "$out"

record() {
    "$checkout/target/debug/record" nodes "$2"
    "$checkout/target/debug/record" rest "$2" > "$out/$1.manifest.json"
}

record postgres "$postgres?max_ttl_seconds=600&trust_empty_store=true&spill=always"
PGOPTIONS='-c bytea_output=escape -c timezone=UTC' pg_dump "$postgres" \
    --schema=coordinator --no-owner --no-privileges --no-comments --column-inserts |
    grep -vE '^(--|\\(un)?restrict |SET [a-z_]*(timeout|encoding|xmloption|messages|security|tablespace|access_method) )' |
    cat -s > "$out/postgres.sql"

record redis "redis://127.0.0.1:$redis_port?max_ttl_seconds=600&trust_empty_store=true&durable=true"
python3 "$here/dump_redis.py" "$redis_port" > "$out/redis.jsonl"

record sqlite "sqlite:$scratch/sqlite.db?max_ttl_seconds=600"
mkdir "$out/sqlite.db-run"
cp "$scratch/sqlite.db" "$out"
cp "$scratch"/sqlite.db-run/{lock,max_ttl} "$out/sqlite.db-run"
