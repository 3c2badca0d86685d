// Decoded arguments and event fields, whatever their shape: objects nest, hashes and accounts become links, and what is
// huge is cut until the reader asks for it.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

const HASH = /^0x[0-9a-f]{64}$/;
const ACCOUNT = /^5[1-9A-HJ-NP-Za-km-z]{46,47}$/;
const MAX_TEXT_LENGTH = 160;
const MAX_LIST_ITEMS = 12;
const MAX_DEPTH = 8;

const AMOUNTS = new Set([
  "amount",
  "fee",
  "tip",
  "bond",
  "reward",
  "price",
  "escrow",
  "refund",
  "lock",
  "stake",
  "penalty",
  "slashed",
  "dust",
  "solver_fee",
  "verifier_fee",
  "treasury_fee",
  "jackpot_fee",
  "solver_paid",
  "verifiers_paid",
  "treasury_paid",
  "jackpot_paid",
  "to_treasury",
  "audits_repaid",
  "jackpot",
  "share",
  "author_amount",
  "treasury_amount",
  "free",
  "held",
  "forfeit",
  "taken",
  "listing_fee",
  "deposit",
  "returned",
  "paid",
  "pot",
  "cap",
  "lost",
]);
/** Fields that link to the governance page -> the pallets in which they do. */
const GOVERNANCE_FIELDS = {
  proposal: ["democracy"],
  motion: ["council"],
  request: ["council", "payments"],
  payment: ["payments"],
};
/** Prices per gas, which are not formatted as amounts. */
const PER_GAS = new Set(["workers.price", "tasks.price", "tasks.price_limit"]);

/**
 * Reasons of holds are bytes: a word, then perhaps what it is about: "bond:solver", "dispute:" and its number, "task:" or
 * "witness:" and a task's id, "place:" and a placement's name.
 */
export function reasonText(hex) {
  const bytes = Uint8Array.from(hex.slice(2).match(/../g) ?? [], (pair) => parseInt(pair, 16));
  const end = bytes.findIndex((byte) => byte < 0x20 || byte > 0x7e);
  const colon = bytes.indexOf(58);
  const [word, rest] = [ascii(bytes.slice(0, Math.max(colon, 0))), bytes.length - colon - 1];
  const id = `0x${hex.slice(2 * colon + 4, 2 * colon + 68)}`;
  if (word === "place" && rest === 32) return ["placement ", ui.hash(id, { to: ui.href("placement", id) })];
  if (word === "chunk") return "chunk challenge";
  if (["task", "witness"].includes(word) && rest >= 32) return [word, " ", ui.task(id)];
  if (colon > 0 && end > colon && rest === 8) return [word, ` #${BigInt(`0x${hex.slice(-16)}`)}`];
  return end < 0 && bytes.length ? format.sanitize(ascii(bytes).replace(":", " "), 60) : null;
}

const ascii = (bytes) => String.fromCharCode(...bytes);

function hashLink(name, value) {
  if (name === "task" || name === "job") return ui.task(value, { copy: "task id" });
  if (name === "block" || name === "parent") return ui.hash(value, { to: ui.href("block", value), copy: "hash" });
  return ui.hash(value, { copy: "hash" });
}

/** Text of any length: shown whole if short, else cut with a button for the rest. */
export function longText(text, kind = "") {
  const whole = String(text);
  if (whole.length <= MAX_TEXT_LENGTH)
    return h("span", { class: `long ${kind}` }, h("bdi", {}, format.sanitize(whole, MAX_TEXT_LENGTH)));
  const size = /^0x[0-9a-f]*$/.test(whole)
    ? format.bytes((whole.length - 2) / 2)
    : format.count(whole.length, "character");
  // An update of the page keeps the elements that are there, so it is not the one made here that is opened.
  const fill = ({ currentTarget: cut }) => {
    if (cut.open) cut.lastElementChild.replaceChildren(h("bdi", {}, format.sanitize(whole, 65_536)));
  };
  return h(
    "details",
    { class: "cut", on: { toggle: fill } },
    h(
      "summary",
      {},
      h("span", { class: `long ${kind}` }, h("bdi", {}, format.sanitize(whole, 64))),
      h("span", { class: "dim" }, ` ${size}`),
    ),
    h("span", { class: `long ${kind}`, keep: true }),
  );
}

function listOf(items, name, pallet, depth) {
  if (items.length === 0) return h("span", { class: "dim" }, "none");
  if (items.every((item) => typeof item === "number" || /^-?\d+$/.test(String(item))))
    return h("span", { class: "numbers" }, items.slice(0, 64).join(", "), items.length > 64 ? " …" : "");
  const shown = items.slice(0, MAX_LIST_ITEMS).map((item) => h("li", {}, renderValue(item, name, pallet, depth + 1)));
  const rest = items.length - shown.length;
  return h(
    "ol",
    { class: "values", start: 0 },
    shown,
    rest > 0 ? h("li", { class: "dim" }, `and ${format.count(rest, "more", "more")}`) : null,
  );
}

/** Any JSON value of the node's decoded records. `name` is the field's name, which decides how it reads. */
export function renderValue(value, name = "", pallet = "", depth = 0) {
  if (value === null || value === undefined) return h("span", { class: "dim" }, "none");
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (depth > MAX_DEPTH) return h("span", { class: "dim" }, "…");
  if (Array.isArray(value)) return listOf(value, name, pallet, depth);
  if (typeof value === "object") return renderRecord(value, pallet, depth + 1);
  const text = String(value);
  if (text === "" || text === "0x") return h("span", { class: "dim" }, "empty");
  if (name === "reason" && /^0x([0-9a-f]{2})+$/.test(text)) return reasonText(text) ?? longText(text, "mono");
  if (HASH.test(text)) return hashLink(name, text);
  if (ACCOUNT.test(text)) return ui.account(text, { copy: true });
  if (/^-?\d+$/.test(text)) {
    if (AMOUNTS.has(name) && !PER_GAS.has(`${pallet}.${name}`)) return ui.amount(text);
    if (name === "dispute") return ui.dispute(text);
    if (name === "referendum") return ui.referendum(text);
    if (name in GOVERNANCE_FIELDS && GOVERNANCE_FIELDS[name].includes(pallet))
      return h("a", { class: "num", href: ui.href("governance") }, `#${text}`);
    return ui.number(text);
  }
  return longText(text, text.startsWith("0x") ? "mono" : "");
}

/** The fields of a record as names and values. */
export function renderRecord(fields, pallet = "", depth = 0) {
  const entries = Object.entries(fields ?? {});
  if (entries.length === 0) return h("span", { class: "dim" }, "no arguments");
  const rows = entries
    .slice(0, 64)
    .map(([name, value]) =>
      h(
        "div",
        { class: "fact" },
        h("dt", {}, format.words(name)),
        h("dd", {}, renderValue(value, name, pallet, depth)),
      ),
    );
  return h("dl", { class: "facts nested" }, rows);
}

/** An event as a row: where it comes from, its name, its fields. */
export const eventItem = (event) =>
  h(
    "li",
    { class: "event", key: `${event.block}-${event.index}` },
    h(
      "details",
      {},
      h(
        "summary",
        {},
        h(
          "span",
          { class: "event-name" },
          h("span", { class: "dim" }, `${format.words(event.pallet)} · `),
          format.words(event.name),
        ),
        h("span", { class: "event-gist" }, summarizeFields(event.fields, event.pallet)),
      ),
      renderRecord(event.fields, event.pallet),
    ),
  );

const isAmount = (name, value, pallet) =>
  AMOUNTS.has(name) && /^\d+$/.test(String(value)) && !PER_GAS.has(`${pallet}.${name}`);

/** Fields that sum up an event with several amounts. */
const MAIN_AMOUNTS = new Set(["amount", "escrow", "slashed"]);

/** An amount with its field's name, so that a fee or a share is not taken for the whole. */
const namedAmount = (name, units) => [name === "amount" ? null : `${format.words(name)} `, ui.amount(units)];

/** Summarize an event or a call in one line: accounts, amount and reason. */
export function summarizeFields(fields, pallet) {
  const entries = Object.entries(fields ?? {});
  const accounts = entries.filter(([, value]) => typeof value === "string" && ACCOUNT.test(value)).slice(0, 2);
  const amounts = entries.filter(([name, value]) => isAmount(name, value, pallet));
  const amount = amounts.find(([name]) => MAIN_AMOUNTS.has(name)) ?? amounts[0];
  const between = pallet === "balances" ? " → " : " · ";
  const word = entries.find(([name, value]) => REASON_FIELDS.has(name) && typeof value === "string" && value !== "");
  const vote = fields?.referendum;
  const shown = [
    vote === undefined || vote === null ? null : `referendum #${format.sanitize(vote, 20)}`,
    accounts.map(([, value], index) => [index ? between : "", ui.account(value, { link: false })]),
    amount ? namedAmount(...amount) : null,
    word ? reasonOrWords(word[1]) : null,
  ].filter((value) => value !== null && value.length !== 0);
  return shown.flatMap((value, index) => (index ? [" · ", value] : [value]));
}

const REASON_FIELDS = new Set(["status", "after", "reason", "kind", "code", "role"]);
const reasonOrWords = (text) =>
  text.startsWith("0x") ? (reasonText(text) ?? format.sanitize(text, 20)) : format.words(text);

export const eventList = (events, empty = "No events.") =>
  events.length ? h("ol", { class: "events" }, events.map(eventItem)) : h("p", { class: "empty" }, empty);
