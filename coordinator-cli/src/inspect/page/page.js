// Polls state.json and renders it.

import { byId, colored, counted, download, element, fill, keyspaceFacts, member, setMarks, short, small, time } from "./dom.js";
import { showItems } from "./items.js";
import { showSchedules, statusCounts } from "./schedules.js";

const MAX_LEASES = 30;
const MAX_HOLDERS = 12;
const MAX_CONTROLS = 30;
const MAX_FAILURES = 12;
const MAX_NAMES = 8;
const MAX_CHANGES = 12;
const MAX_CELLS = 4096;
const FRESH_MS = 5000;
// A large state is polled less often, to stay near 100 KB per second.
const BYTES_PER_MS = 100;

let state;
// The member whose shards are highlighted.
let selected = null;

const inState = (shards, wanted) => shards.filter(shard => shard.state === wanted);
const unconfirmedTag = isShown => (isShown ? element("span", "tag", "unconfirmed") : "");

// Renders the first entries, and counts the rest.
function capped(entries, limit, render) {
  return [...entries.slice(0, limit).map(render), small(entries.length > limit ? `and ${entries.length - limit} more` : "")];
}

function selectable(node, name, title) {
  node.title = title;
  node.onclick = () => {
    selected = selected === name ? null : name;
    draw();
  };
  return node;
}

function exclusive(lease, verb) {
  return element("div", "row", element("span", "", member(lease.member), small(verb), element("b", "", lease.name)),
    unconfirmedTag(lease.unconfirmed), small(`since ${time(lease.since)}`));
}

function lock(holders) {
  const [{ kind, name, limit }] = holders;
  if (kind === "lock" || kind === "write") return exclusive(holders[0], kind === "lock" ? " holds " : " writes ");
  const usage = kind === "read" ? counted(holders.length, "reader") : `${holders.length} of ${counted(limit, "permit")}`;
  const tag = unconfirmedTag(holders.some(it => it.unconfirmed));
  return element("div", "", element("div", "row", element("b", "", name), tag, small(usage)),
    element("p", "chips", ...capped(holders, MAX_HOLDERS, it => member(it.member))));
}

function leases() {
  // Schedules show their own leaders.
  const leaders = state.leaders.filter(lease => !lease.name.startsWith("schedule/"));
  const [semaphores, locks] = [[], []];
  // The holders of a lock are adjacent.
  for (const holder of state.locks) {
    const groups = holder.kind === "permit" ? semaphores : locks;
    const last = groups.at(-1);
    if (last?.[0].name === holder.name && last[0].kind === holder.kind) last.push(holder);
    else groups.push([holder]);
  }
  const counts = [counted(leaders.length, "leader"), counted(locks.length, "lock")];
  if (semaphores.length) counts.push(counted(semaphores.length, "semaphore"));
  const row = it => (Array.isArray(it) ? lock(it) : exclusive(it, " leads "));
  return [element("h2", "", counts.join(", ")), ...capped([...leaders, ...semaphores, ...locks], MAX_LEASES, row)];
}

function quarantine() {
  if (state.quarantine_error) return [small(`Quarantine unknown: ${state.quarantine_error}`)];
  if (!state.quarantine) return [];
  const { seconds_left, reason } = state.quarantine;
  return [element("h2", "", `Quarantine for up to ${seconds_left}s, because ${reason}`),
    element("p", "", "The store grants no new leases or shards until any that it lost have expired. Current holders continue.")];
}

function failure({ keyspace: name, member: owner, kind, work, count, at, error }) {
  const names = work.slice(0, MAX_NAMES).map(([it]) => it);
  const more = !["list", "crontab"].includes(kind) && count > names.length ? ` and ${count - names.length} more` : "";
  const times = Math.max(0, ...work.map(([, failures]) => failures));
  const label = { failing: "✕ failing", crontab: "✕ crontab", invalid: "✕ invalid row", moved: "moved away", list: "list differs" }[kind];
  return element("div", "failure", element("span", `badge ${["failing", "crontab", "invalid"].includes(kind) ? "failing" : "overdue"}`, label),
    element("span", "", element("b", "", name), ` ${names.join(", ")}${more}`), member(owner),
    element("span", "cell", error, small(times > 1 ? `${times} failures, last at ` : "", time(at))));
}

function failingLeader({ election, member: name, failures, at, error }) {
  return element("div", "failure", element("span", "badge failing", "✕ leader"), element("b", "", election), member(name),
    element("span", "cell", error, small(failures > 1 ? `${failures} failures, last at ` : "", time(at))));
}

function controls() {
  const row = ({ kind, name, target, unmet }) => element("div", "control", small(kind), element("span", "cell",
    element("b", "", short(name ?? "all keyspaces")), target ? ` → ${short(target)}` : "",
    element("small", "problem", short(unmet ?? ""))));
  const unmetFirst = state.controls.toSorted((a, b) => !a.unmet - !b.unmet);
  return [element("h2", "", "Controls"), element("p", "problem", state.controls_error ?? ""), ...capped(unmetFirst, MAX_CONTROLS, row)];
}

function members() {
  const isCompact = state.members.length > 16;
  const rows = state.members.map(({ name, zone, shards, items, cordoned, unconfirmed, since, metadata }) => {
    const work = [shards && counted(shards, "shard"), items && counted(items, "item")].filter(Boolean).join(", ");
    const row = element("button", "row", member(name), small(isCompact ? "" : zone ?? ""),
      cordoned ? element("span", "tag", "cordoned") : "", unconfirmedTag(unconfirmed),
      small(isCompact ? shards + items || "" : work || `since ${time(since)}`));
    row.id = `member:${name}`;
    row.setAttribute("aria-pressed", name === selected);
    return selectable(row, name, [name, ...Object.entries(metadata).map(pair => pair.join("="))].join("\n"));
  });
  return [element("h2", "", counted(rows.length, "member")), element("div", isCompact ? "many" : "", ...rows)];
}

function cell({ shard, state: condition, owner, next, token, pin, error }) {
  const node = colored(element("span", condition, shard), owner);
  node.classList.toggle("fresh", Date.now() - token < FRESH_MS);
  node.classList.toggle("other", selected !== null && selected !== owner);
  node.classList.toggle("broken", error !== undefined);
  node.classList.toggle("pinned", Boolean(pin));
  const details = `${next ? ` → ${next}` : ""}${pin ? `, pinned to ${pin}` : ""}${error ? `, failing: ${error}` : ""}`;
  return selectable(node, owner, `shard ${shard}: ${owner ?? "unowned"}${details}`);
}

function keyspace({ name, frozen, shards }) {
  const perCell = Math.ceil(shards.length / MAX_CELLS);
  const map = element("div", shards.length > 128 ? "map fine" : "map");
  for (let first = 0; first < shards.length; first += perCell) {
    const some = shards.slice(first, first + perCell);
    map.append(cell(inState(some, "unowned")[0] ?? inState(some, "moving")[0] ?? some.find(it => it.error)
      ?? some.find(it => it.pin) ?? some[0]));
  }
  const facts = keyspaceFacts({ frozen, shards });
  if (perCell > 1) facts.push(`${perCell} per cell`);
  const legend = selected === null
    ? small("Striped: moving. Red: unowned. Red corner: failing. Outlined: just moved. Round: pinned. Click a shard to see its owner.")
    : element("p", "", small("Highlighted: "), member(selected));
  return element("section", "", element("h2", "", name, " ", small(facts.join(" · "))), map, legend);
}

function changes() {
  const side = names => (names.length > 1 ? counted(names.length, "member") : member(names[0]));
  const rows = state.changes.slice(0, MAX_CHANGES).map(({ at, kind, name, shards, item_set, from, to, cause }) => {
    let detail = shards.length === 1 ? `shard ${shards}` : shards.length ? counted(shards.length, "shard") : kind;
    if (item_set) detail = counted(shards.length, "item");
    return element("div", "change", small(time(at)), element("span", "", name, " ", small(detail)),
      element("span", "", side(from), " → ", side(to)), small(short(cause)));
  });
  if (!rows.length) rows.push(small("Only coordinator exec and nodes built with keep_history() record changes."));
  return [element("h2", "", "Recent changes"), ...rows];
}

function draw() {
  if (!Object.hasOwn(state.marks, selected)) selected = null;
  document.title = `${state.group} · Coordinator`;
  fill("group", [state.group]);
  byId("quarantine").hidden = !state.quarantine && !state.quarantine_error;
  fill("quarantine", quarantine());
  byId("failures").hidden = !state.failures.length && !state.failing_leaders.length;
  fill("failures", [element("h2", "", "Recent failures"), ...capped(state.failing_leaders, MAX_FAILURES, failingLeader),
    ...capped(state.failures, MAX_FAILURES, failure)]);
  byId("controls").hidden = !state.controls.length && !state.controls_error;
  fill("controls", controls());
  fill("leases", leases());
  fill("members", members());
  fill("keyspaces", state.keyspaces.filter(it => !it.item_set).map(keyspace));
  showItems(state, selected);
  fill("history", changes());
}

function findProblems() {
  const problems = state.schedules_error ? ["Schedules out of date"] : statusCounts(["failing", "overdue"], "schedule");
  if (state.quarantine) problems.unshift("Quarantined");
  const elections = new Set(state.failing_leaders.map(it => it.election)).size;
  if (elections) problems.push(`${counted(elections, "leader")} failing`);
  if (state.failures.some(it => it.kind === "crontab")) problems.push("Crontab not applied");
  const invalid = state.failures.filter(it => it.kind === "invalid").reduce((sum, it) => sum + it.count, 0);
  if (invalid) problems.push(counted(invalid, "invalid schedule row"));
  for (const noun of ["shard", "item"]) {
    const keyspaces = state.keyspaces.filter(it => it.item_set === (noun === "item"));
    const unowned = inState(keyspaces.flatMap(it => it.shards), "unowned").length;
    if (unowned) problems.push(`${counted(unowned, noun)} unowned`);
    const failures = state.failures.filter(it => it.kind === "failing" && keyspaces.some(({ name }) => name === it.keyspace));
    const failing = failures.reduce((sum, it) => sum + it.count, 0);
    if (failing) problems.push(`${counted(failing, noun)} failing`);
  }
  return problems;
}

function showStatus(error) {
  const problems = error ? `Out of date: ${error}` : findProblems().join(" · ");
  fill("status", [problems || "Live"]);
  byId("status").className = problems ? "bad" : "";
  document.querySelector("main").className = error ? "stale" : "";
}

async function refresh() {
  let delay = 1000;
  try {
    const text = await download("state.json");
    delay = Math.min(Math.max(delay, text.length / BYTES_PER_MS), 5000);
    state = JSON.parse(text);
  } catch {
    return showStatus("coordinator serve is not responding");
  } finally {
    setTimeout(refresh, delay);
  }
  setMarks(state.marks);
  showSchedules(state);
  draw();
  showStatus(state.error);
}

refresh();
