// Renders the item sets. Only the first matches are drawn, so that a large set stays readable.

import { byId, counted, element, fill, isIn, keyspaceFacts, member, short, small } from "./dom.js";

const INITIAL_ROWS = 18;
const MORE_ROWS = 120;

let sets = [];
// If set, only this member's items are listed.
let selected = null;
let limit = INITIAL_ROWS;

const urgency = it => ["pinned", "moving", "failing", "unowned"].findLastIndex(word => isIn(it, word));

export function showItems(state, selectedMember) {
  sets = state.keyspaces.filter(it => it.item_set);
  selected = selectedMember;
  byId("items").hidden = !sets.length;
  draw();
}

function draw() {
  const query = byId("item-filter").value.trim().toLowerCase();
  const matches = it => (selected === null || selected === it.owner)
    && (it.item.toLowerCase().includes(query) || isIn(it, query));
  let hidden = 0;
  fill("item-title", ["Items ", selected === null ? "" : small("owned by ", member(selected))]);
  fill("item-sets", sets.map(set => {
    const found = set.shards.filter(matches).sort((a, b) => urgency(b) - urgency(a));
    hidden += found.splice(limit).length;
    const empty = set.shards.length ? "No matching items." : "The set is empty.";
    return element("div", "item-set", element("h3", "", set.name, " ", small(keyspaceFacts(set).join(" · "))),
      shares(set), found.length ? element("div", "item-list", ...found.map(row)) : small(empty));
  }));
  fill("item-more", [`Show more (${counted(hidden, "item")} hidden)`]);
  byId("item-more").hidden = !hidden;
}

function shares({ shards }) {
  const counts = new Map();
  for (const { owner } of shards) if (owner) counts.set(owner, (counts.get(owner) ?? 0) + 1);
  const owners = [...counts.keys()].sort();
  return element("p", "chips", ...owners.map(name => element("span", "", member(name), " ", small(counts.get(name)))));
}

function row({ item, state, owner, next, pin, error }) {
  const notes = [state === "moving" && (next ? `moving to ${next}` : "moving"), pin && `pinned to ${pin}`];
  const failing = error === undefined ? "" : Object.assign(element("small", "problem", "failing "), { title: error });
  return element("div", "row", element("span", "", item, " ", failing, small(short(notes.filter(Boolean).join(", ")))),
    owner ? member(owner) : element("span", "problem", "unowned"));
}

byId("item-filter").value = new URLSearchParams(location.search).get("item") ?? "";
byId("item-filter").oninput = draw;
byId("item-more").onclick = () => {
  limit += MORE_ROWS;
  draw();
};
