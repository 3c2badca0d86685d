// The history on an account's page. Its filter and CSV file cover all that the node has, not only the page shown.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { callName, groupRows, repeatCount } from "./tables.js";
import { saveCsv } from "../lib/csv.js";
import { Feed } from "./feed.js";
import { HistoryFilter, searchText } from "./history_filter.js";
import { historyRows } from "../lib/history_rows.js";
import { movementOf } from "../lib/movements.js";
import { eventList, reasonText } from "./value.js";
import * as coverage from "./coverage.js";

const PAGE_SIZE = 20;
/** The largest page that a node returns. */
const MAX_PAGE_SIZE = 100;

/** A key function for `groupRows`, by which consecutive heartbeats share a row. */
function nameHeartbeats() {
  let run = 0;
  return (item) => {
    if (item.extrinsic?.call === "heartbeat") return String(run);
    run += 1;
    return null;
  };
}

const feesOf = (row) => [row, ...(row.folded ?? [])].reduce((sum, item) => sum + BigInt(item.extrinsic.fee ?? 0), 0n);

/** The title of tokens that the chain moved without an extrinsic. One block can pay for several things. */
function paymentTitle(events, movements) {
  const slashes = events.filter((event) => event.name === "Slashed" && event.fields.job);
  const payments = events.filter((event) => event.pallet === "tasks" && event.name === "Paid");
  const tasks = new Set([...slashes, ...payments].map(({ fields }) => fields.job ?? fields.task));
  // The reasons of a task's escrow and of its storage both end with its id.
  const subjects = new Set(movements.map((movement) => movement.reason?.slice(-64)));
  if (tasks.size > 1 || subjects.size > 1) return "several payments";
  if (tasks.size) return [slashes.length ? "slash in task " : "payment for task ", ui.task([...tasks][0])];
  const subject = movements[0].reason ? reasonText(movements[0].reason) : null;
  return subject ? ["payment: ", subject] : "payment";
}

/** The title of whatever else the chain did: the event that its events about balances serve. */
function eventTitle(events) {
  if (!events.length) return null;
  const { pallet, name } = events.find((event) => event.pallet !== "balances") ?? events[0];
  return callName({ pallet, call: name });
}

/** "from //Alice", or "to 4 accounts"; nothing if tokens moved both ways, or were burned. */
function counterparty(movements) {
  const isIncoming = movements[0].change > 0n;
  if (movements.some((movement) => movement.change > 0n !== isIncoming)) return null;
  const others = [...new Set(movements.map((movement) => (isIncoming ? movement.from : movement.to)))];
  if (others.includes(undefined)) return null;
  return h(
    "span",
    {},
    isIncoming ? "from" : "to",
    " ",
    others.length > 1 ? `${others.length} accounts` : ui.account(others[0]),
  );
}

function directionOf(row, change) {
  if (change > 0n) return h("span", { class: "sign in" }, "received");
  if (change < 0n) return h("span", { class: "sign out" }, "paid");
  const title = row.signed ? "signed by this account" : "involves this account";
  return h("span", { class: `sign ${row.signed ? "out" : "in"}`, title }, row.signed ? "signed" : "involved");
}

function historyItem(row, account) {
  const events = row.events.filter((event) => !(row.signed && event.name === "FeePaid"));
  const movements = events
    .map((event) => ({ ...movementOf(account, event), reason: event.fields.reason }))
    .filter((movement) => movement.change);
  const change = movements.reduce((sum, movement) => sum + movement.change, 0n);
  const title = row.extrinsic
    ? h("a", { href: ui.extrinsicHref({ ...row, ...row.extrinsic }) }, callName(row.extrinsic))
    : h("span", {}, movements.length ? paymentTitle(events, movements) : eventTitle(row.events));
  // The head states a payment, which its events would repeat.
  const details = change
    ? h(
        "details",
        { class: "history-events" },
        h("summary", {}, format.count(events.length, "event")),
        eventList(events),
      )
    : eventList(events, "");
  return h(
    "li",
    { class: "history", key: `${row.blockHash}-${row.index}` },
    h(
      "div",
      { class: "history-head" },
      directionOf(row, change),
      title,
      repeatCount(row),
      row.taskNames.map(ui.taskName),
      row.extrinsic && !row.extrinsic.ok ? ui.badge("failed", "bad", "failed") : null,
      change
        ? [
            h("strong", { class: change > 0n && "good-text" }, ui.amount(change, { sign: true })),
            counterparty(movements),
          ]
        : null,
      h("span", { class: "spacer" }),
      row.signed && row.extrinsic ? h("span", { class: "dim" }, "fee ", ui.roundedAmount(feesOf(row))) : null,
      h("span", { class: "dim" }, "block ", ui.block(row.block)),
      ui.time(row.time),
    ),
    details,
  );
}

/** The history on an open account page. Mutable. */
export class History {
  #filter = new HistoryFilter();
  #wanted = PAGE_SIZE;
  #isSearching = false;
  #isSaving = false;
  #searchError = null;
  #saveStatus = "";
  #texts = new WeakMap();

  constructor(context, account) {
    this.context = context;
    this.account = account;
    this.feed = new Feed(
      (cursor) => this.#page(cursor, cursor === null ? PAGE_SIZE : MAX_PAGE_SIZE),
      (item) => `${item.blockHash}${item.index}`,
    );
  }

  #page(cursor, limit) {
    return this.context.call("explorer_accountHistory", { account: this.account, limit, cursor });
  }

  async refresh() {
    await this.feed.refresh();
    this.#search();
    return this;
  }

  #textOf = (item) => {
    if (!this.#texts.has(item)) this.#texts.set(item, searchText(item, historyItem(item, this.account).textContent));
    return this.#texts.get(item);
  };

  #matches() {
    return this.feed.items.filter((item) => this.#filter.matches(item, this.#textOf));
  }

  #hasOlder() {
    return this.feed.next !== null && !this.#filter.isTooOld(this.feed.items.at(-1));
  }

  /** Load older pages until enough items match. A search that is running takes up a changed filter by itself. */
  async #search() {
    if (this.#isSearching) return;
    this.#isSearching = true;
    this.#searchError = null;
    try {
      while (!this.context.isEnded && this.#hasOlder() && this.#matches().length < this.#wanted) {
        this.context.draw();
        await this.feed.more();
      }
    } catch (error) {
      this.#searchError = error;
    }
    this.#isSearching = false;
    this.context.draw();
  }

  #show(filter, wanted) {
    this.#filter = filter;
    this.#wanted = wanted;
    if (!this.#isSaving) this.#saveStatus = "";
    this.#search();
    this.context.draw();
  }

  /** Read all matching items with a cursor of their own, since new blocks can restart the list that is shown. */
  async #readAll(filter) {
    const items = [];
    let cursor = null;
    do {
      const page = await this.#page(cursor, MAX_PAGE_SIZE);
      items.push(...page.items.filter((item) => filter.matches(item, this.#textOf)));
      cursor = filter.isTooOld(page.items.at(-1)) ? null : page.next;
      this.#saveStatus = `Reading the history: ${format.count(items.length, "entry", "entries")} so far …`;
      this.context.draw();
    } while (cursor !== null && !this.context.isEnded);
    return items;
  }

  async #save() {
    const filter = this.#filter;
    this.#isSaving = true;
    this.context.draw();
    try {
      const items = await this.#readAll(filter);
      if (this.context.isEnded) return;
      saveCsv(`solvent-${this.account}${filter.isEmpty ? "" : "-filtered"}.csv`, historyRows(this.account, items));
      const oldest = items.length ? `, back to block ${format.grouped(Number(items.at(-1).block))}` : "";
      this.#saveStatus = `Saved ${format.count(items.length, "entry", "entries")}${coverage.since(this.feed.indexedFrom)}${oldest}.`;
    } catch (error) {
      this.#saveStatus = `Nothing was saved, because the history could not be read: ${format.sanitize(error.message)}`;
    }
    this.#isSaving = false;
    this.context.draw();
  }

  /** The list's footer: the search's progress, "Show more", or why the list ends. */
  #footer(matchCount) {
    const searched = format.count(this.feed.items.length, "entry", "entries");
    if (this.#isSearching) return h("p", { class: "empty" }, `Searching older blocks: ${searched} read …`);
    if (this.#searchError)
      return [
        h(
          "p",
          { class: "bad-text" },
          `The search stopped after ${searched}: ${format.sanitize(this.#searchError.message)}`,
        ),
        ui.showMoreButton(false, () => this.#search()),
      ];
    if (matchCount > this.#wanted || this.#hasOlder())
      return ui.showMoreButton(false, () => this.#show(this.#filter, this.#wanted + PAGE_SIZE));
    const nothing = this.#filter.isEmpty ? "This account has no history." : "No entry matches this filter.";
    const indexStart = this.feed.next === null ? this.feed.button(this.context) : null;
    return [
      matchCount ? null : h("p", { class: "empty" }, coverage.emptyText(nothing, this.feed.indexedFrom)),
      indexStart,
    ];
  }

  view() {
    const matches = this.#matches();
    const save = h(
      "button",
      { type: "button", id: "save-csv", disabled: this.#isSaving, on: { click: () => this.#save() } },
      "Save as CSV",
    );
    return ui.section(
      "History",
      "newest first",
      this.#filter.form((filter) => this.#show(filter, PAGE_SIZE), save),
      h("p", { class: "form-status dim", role: "status" }, this.#saveStatus || null),
      h(
        "ol",
        { class: "histories" },
        groupRows(matches.slice(0, this.#wanted), nameHeartbeats()).map((row) => historyItem(row, this.account)),
      ),
      this.#footer(matches.length),
    );
  }
}
