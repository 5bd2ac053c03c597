// Polls state.json and renders it.

import { byId, colored, counted, download, element, fill, member, setMarks, short, small, time } from "./dom.js";
import { showSchedules, statusCounts } from "./schedules.js";

const MAX_LEASES = 30;
const MAX_CHANGES = 12;
const MAX_CELLS = 4096;
const FRESH_MS = 5000;
// A large state is polled less often, to stay near 100 KB per second.
const BYTES_PER_MS = 100;

let state;
// The member whose shards are highlighted.
let selected = null;

const inState = (shards, wanted) => shards.filter(shard => shard.state === wanted);

function selectable(node, name, title) {
  node.title = title;
  node.onclick = () => {
    selected = selected === name ? null : name;
    draw();
  };
  return node;
}

function leases() {
  // Schedules show their own leaders.
  const leaders = state.leaders.filter(lease => !lease.name.startsWith("schedule/"));
  const row = verb => lease => element("div", "row",
    element("span", "", member(lease.member), small(verb), element("b", "", lease.name)),
    small(`since ${time(lease.since)}`));
  const rows = [...leaders.map(row(" leads ")), ...state.locks.map(row(" holds "))];
  const hidden = rows.splice(MAX_LEASES).length;
  const title = `${counted(leaders.length, "leader")}, ${counted(state.locks.length, "lock")}`;
  return [element("h2", "", title), ...rows, small(hidden ? `and ${hidden} more` : "")];
}

function members() {
  const isCompact = state.members.length > 16;
  const rows = state.members.map(({ name, zone, shards, since, metadata }) => {
    const row = element("button", "row", member(name), small(isCompact ? "" : zone ?? ""),
      small(isCompact ? shards || "" : shards ? counted(shards, "shard") : `since ${time(since)}`));
    row.id = `member:${name}`;
    row.setAttribute("aria-pressed", name === selected);
    return selectable(row, name, [name, ...Object.entries(metadata).map(pair => pair.join("="))].join("\n"));
  });
  return [element("h2", "", counted(rows.length, "member")), element("div", isCompact ? "many" : "", ...rows)];
}

function cell({ shard, state: condition, owner, next, token }) {
  const node = colored(element("span", condition, shard), owner);
  node.classList.toggle("fresh", Date.now() - token < FRESH_MS);
  node.classList.toggle("other", selected !== null && selected !== owner);
  return selectable(node, owner, `shard ${shard}: ${owner ?? "unowned"}${next ? ` → ${next}` : ""}`);
}

function keyspace({ name, shards }) {
  const perCell = Math.ceil(shards.length / MAX_CELLS);
  const map = element("div", shards.length > 128 ? "map fine" : "map");
  for (let first = 0; first < shards.length; first += perCell) {
    const some = shards.slice(first, first + perCell);
    map.append(cell(inState(some, "unowned")[0] ?? inState(some, "moving")[0] ?? some[0]));
  }
  const facts = [counted(shards.length, "shard")];
  for (const condition of ["moving", "unowned"]) {
    const count = inState(shards, condition).length;
    if (count) facts.push(`${count} ${condition}`);
  }
  if (perCell > 1) facts.push(`${perCell} per cell`);
  const legend = selected === null
    ? small("Striped: moving. Red: unowned. Outlined: just moved. Click a shard to see its owner.")
    : element("p", "", small("Highlighted: "), member(selected));
  return element("section", "", element("h2", "", name, " ", small(facts.join(" · "))), map, legend);
}

function changes() {
  const side = names => (names.length > 1 ? counted(names.length, "member") : member(names[0]));
  const rows = state.changes.slice(0, MAX_CHANGES).map(({ at, kind, name, shards, from, to, cause }) => {
    const detail = shards.length === 1 ? `shard ${shards}` : shards.length ? counted(shards.length, "shard") : kind;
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
  fill("leases", leases());
  fill("members", members());
  fill("keyspaces", state.keyspaces.map(keyspace));
  fill("history", changes());
}

function findProblems() {
  const unowned = inState(state.keyspaces.flatMap(it => it.shards), "unowned").length;
  const problems = state.schedules_error ? ["Schedules out of date"] : statusCounts(["failing", "overdue"], "schedule");
  return unowned ? [...problems, `${counted(unowned, "shard")} unowned`] : problems;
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
