// The filter of an account's history: what it matches, and its form.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { nameOf } from "../lib/known_accounts.js";

const DAY_MS = 86_400_000;

/** Match the items with a call or an event of these pallets. Events also cover batches and the runtime's hooks. */
const ofPallets =
  (...pallets) =>
  (item) =>
    [item.extrinsic, ...item.events].some((part) => pallets.includes(part?.pallet));

const KINDS = {
  all: () => true,
  transfers: (item) =>
    item.extrinsic?.pallet === "balances" || item.events.some((event) => event.name === "Transferred"),
  tasks: ofPallets("tasks", "proofs", "profiles", "reports", "magnitudes", "jackpot", "disputes", "blobs", "groups"),
  bonds: ofPallets("workers", "staking", "session", "offences"),
  governance: ofPallets("governance", "democracy", "council", "payments"),
  signed: (item) => item.signed,
  failed: (item) => item.extrinsic?.ok === false,
};

/** Lower case, and numbers without the separators of their thousands. */
const normalize = (text) => text.toLowerCase().replace(/(?<=\d)[\u202f,](?=\d{3})/g, "");

/** Everything that an item can be found by: the text of its row, and its names and values as the chain spells them. */
export function searchText({ extrinsic, events }, rowText) {
  const names = events.map((event) => [event.pallet, event.name]);
  if (extrinsic) names.push([extrinsic.pallet, extrinsic.call]);
  const spellings = names.map(([pallet, name]) => `${pallet}.${name} ${format.words(name)}`);
  const values = events
    .flatMap((event) => Object.values(event.fields).flat())
    .filter((value) => typeof value === "string");
  return normalize([rowText, extrinsic?.hash, ...spellings, ...values, ...values.map(nameOf)].join(" "));
}

/** One setting of the filter. `from` and `to` are days in UTC, as "2026-12-27", and both are included. */
export class HistoryFilter {
  constructor({ kind = "all", text = "", from = "", to = "" } = {}) {
    Object.assign(this, { kind, text, from, to });
  }

  get isEmpty() {
    return this.kind === "all" && !this.text.trim() && !this.from && !this.to;
  }

  /** Whether an item, and so every older one, is before the first day. */
  isTooOld(item) {
    return item !== undefined && item.time < Date.parse(this.from);
  }

  /** Whether an item passes. `textOf(item)` returns its `searchText`. */
  matches(item, textOf) {
    if (this.isTooOld(item) || item.time >= Date.parse(this.to) + DAY_MS) return false;
    if (!KINDS[this.kind](item)) return false;
    const words = normalize(this.text).split(/\s+/).filter(Boolean);
    if (!words.length) return true;
    const text = textOf(item);
    return words.every((word) => text.includes(word));
  }

  /** The controls, with `action` after them. `onChange` receives the new filter. */
  form(onChange, action) {
    const change = (setting) => onChange(new HistoryFilter({ ...this, ...setting }));
    const chip = (kind) =>
      h(
        "button",
        { type: "button", "aria-pressed": String(kind === this.kind), on: { click: () => change({ kind }) } },
        kind,
      );
    const field = (name, label, attributes) => {
      const input = (event) => change({ [name]: event.target.value });
      const control = h("input", { name, value: this[name], "aria-label": label, ...attributes, on: { input } });
      return h("label", { class: "field" }, h("span", {}, label), control);
    };
    return [
      h("div", { class: "filters", role: "group", "aria-label": "Kind of history" }, Object.keys(KINDS).map(chip)),
      h(
        "div",
        { class: "history-filter" },
        field("text", "Contains", { type: "search", placeholder: "any text, address or task id" }),
        field("from", "From (UTC)", { type: "date" }),
        field("to", "To (UTC)", { type: "date" }),
        action,
      ),
    ];
  }
}
