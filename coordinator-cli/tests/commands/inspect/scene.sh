#!/usr/bin/env bash
# Runs a temporary fleet for checking the page and `watch` by eye, and for updating docs/serve.png.
# After a minute, it has healthy, failing, running, paused and overdue schedules,
# as well as items (one of which crashes), semaphore permits, a pin and a cordon.
#
# Usage: scene.sh [BINARY]
set -euo pipefail
coordinator=${1:-coordinator}
directory=$(mktemp -d)
export COORDINATOR_URL=sqlite:$directory/fleet.db COORDINATOR_GROUP=shop

clean_up() {
  for job in $(jobs -p); do kill "$job" || true; done
  wait
  rm -r "$directory"
}
trap clean_up EXIT

start() {
  "$coordinator" "$1" --drain-timeout 1s --member "${@:2}" >>"$directory/log" 2>&1 &
}

cat >"$directory/crontab" <<CRONTAB
# coordinator: name=refresh-prices
@every 5s sleep 0.3
# coordinator: name=sync-invoices description="Copies invoices to the ledger" keep-output
@every 10s sleep 1; echo "fetching invoices"; test ! -e "$directory/outage" || cat /etc/billing/token
# coordinator: name=send-reminders
@every 10s sleep 2
CRON_TZ=Europe/Berlin
# coordinator: name=backup
0 3 * * * sleep 3600
CRONTAB

for number in 1 2; do start cron "cron-$number" "$directory/crontab"; done
for number in 1 2 3 4 5; do start exec "web-$number" --shards orders --count 64 -- sleep 3600; done
printf '%s\n' acme globex initech umbrella >"$directory/tenants"
for number in 1 2; do
  # shellcheck disable=SC2016
  start exec "poller-$number" --items tenants --items-file "$directory/tenants" -- \
    sh -c 'test "$COORDINATOR_ITEM" != globex && exec sleep 3600'
  start exec "train-$number" --semaphore gpu --limit 3 -- sleep 3600
done
start exec api-1 --elect scheduler -- sleep 3600
start exec ci-7 --lock deploy -- sleep 3600
start exec db-1 --every 10s --name vacuum -- sleep 1
sleep 35
touch "$directory/outage"
"$coordinator" drain db-1
"$coordinator" schedule pause send-reminders
"$coordinator" schedule run backup
"$coordinator" pin tenants/acme poller-2
"$coordinator" cordon web-5
echo "in another terminal: $coordinator watch --backend $COORDINATOR_URL --group shop"
"$coordinator" serve --listen 0 &
wait
