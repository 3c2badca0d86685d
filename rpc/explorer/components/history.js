// The history on an account's page. Its filter and CSV file cover all that the node has, not only the page shown.

import { h, p, f, callName, fold, times } from "./tables.js";
import { saveCsv } from "../lib/csv.js";
import { Feed } from "./feed.js";
import { HistoryFilter } from "./history_filter.js";
import { historyRows } from "../lib/history_rows.js";
import { eventList } from "./value.js";

const SHOWN = 20;
/** The largest page that a node returns. */
const LARGEST_PAGE = 100;

/** For `fold`: consecutive heartbeats get one name, and so share a row. */
function nameHeartbeats() {
  let run = 0;
  return (item) => {
    if (item.extrinsic?.call === "heartbeat") return String(run);
    run += 1;
    return null;
  };
}

const feesOf = (row) => [row, ...(row.folded ?? [])].reduce((sum, item) => sum + BigInt(item.extrinsic.fee ?? 0), 0n);

function historyItem(row) {
  const title = row.extrinsic ? callName(row.extrinsic) : h("span", { class: "call" }, "runtime hook");
  return h(
    "li",
    { class: "history", key: `${row.blockHash}-${row.index}` },
    h(
      "div",
      { class: "history-head" },
      h(
        "span",
        {
          class: `sign ${row.signed ? "out" : "in"}`,
          title: row.signed ? "signed by this account" : "involves this account",
        },
        row.signed ? "signed" : "involved",
      ),
      row.extrinsic ? h("a", { href: p.href("extrinsic", row.extrinsic.hash) }, title) : title,
      times(row),
      row.extrinsic && !row.extrinsic.ok ? p.badge("failed", "bad", "failed") : null,
      h("span", { class: "spacer" }),
      row.signed && row.extrinsic ? h("span", { class: "dim" }, "fee ", p.rounded(feesOf(row))) : null,
      h("span", { class: "dim" }, "block ", p.block(row.block)),
      p.time(row.time),
    ),
    eventList(
      row.events.filter((event) => !(row.signed && event.name === "FeePaid")),
      "",
    ),
  );
}

/** The history of one account during one visit. Mutable. */
export class History {
  #filter = new HistoryFilter();
  #wanted = SHOWN;
  #isSearching = false;
  #isSaving = false;
  #searchError = null;
  #saveStatus = "";

  constructor(visit, account) {
    this.visit = visit;
    this.account = account;
    this.feed = new Feed(
      (cursor) => this.#page(cursor, cursor === null ? SHOWN : LARGEST_PAGE),
      (item) => `${item.blockHash}${item.index}`,
    );
  }

  #page(cursor, limit) {
    return this.visit.call("explorer_accountHistory", { account: this.account, limit, cursor });
  }

  async refresh() {
    await this.feed.refresh();
    this.#search();
    return this;
  }

  #matches() {
    return this.feed.items.filter((item) => this.#filter.matches(item));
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
      while (!this.visit.isEnded && this.#hasOlder() && this.#matches().length < this.#wanted) {
        this.visit.draw();
        await this.feed.more();
      }
    } catch (error) {
      this.#searchError = error;
    }
    this.#isSearching = false;
    this.visit.draw();
  }

  #show(filter, wanted) {
    this.#filter = filter;
    this.#wanted = wanted;
    if (!this.#isSaving) this.#saveStatus = "";
    this.#search();
    this.visit.draw();
  }

  /** Read all matching items with a cursor of their own, since new blocks can restart the list that is shown. */
  async #readAll(filter) {
    const items = [];
    let cursor = null;
    do {
      const page = await this.#page(cursor, LARGEST_PAGE);
      items.push(...page.items.filter((item) => filter.matches(item)));
      cursor = filter.isTooOld(page.items.at(-1)) ? null : page.next;
      this.#saveStatus = `Reading the history: ${f.count(items.length, "entry", "entries")} so far …`;
      this.visit.draw();
    } while (cursor !== null && !this.visit.isEnded);
    return items;
  }

  async #save() {
    const filter = this.#filter;
    this.#isSaving = true;
    this.visit.draw();
    try {
      const items = await this.#readAll(filter);
      if (this.visit.isEnded) return;
      saveCsv(`solvent-${this.account}${filter.isEmpty ? "" : "-filtered"}.csv`, historyRows(this.account, items));
      const oldest = items.length ? `, back to block ${f.grouped(Number(items.at(-1).block))}` : "";
      this.#saveStatus = `Saved ${f.count(items.length, "entry", "entries")}${oldest}.`;
    } catch (error) {
      this.#saveStatus = `Nothing was saved, because the history could not be read: ${f.clean(error.message)}`;
    }
    this.#isSaving = false;
    this.visit.draw();
  }

  /** What stands under the list: the search's progress, a button while there is more, or why the list ends. */
  #footer(matchCount) {
    const searched = f.count(this.feed.items.length, "entry", "entries");
    if (this.#isSearching) return h("p", { class: "empty" }, `Searching older blocks: ${searched} read …`);
    if (this.#searchError)
      return [
        h("p", { class: "bad-text" }, `The search stopped after ${searched}: ${f.clean(this.#searchError.message)}`),
        p.more(false, () => this.#search()),
      ];
    if (matchCount > this.#wanted || this.#hasOlder())
      return p.more(false, () => this.#show(this.#filter, this.#wanted + SHOWN));
    const nothing = this.#filter.isEmpty ? "This account has no history." : "No entry matches this filter.";
    const indexStart = this.feed.next === null ? this.feed.button(this.visit) : null;
    return [matchCount ? null : h("p", { class: "empty" }, nothing), indexStart];
  }

  view() {
    const matches = this.#matches();
    const save = h(
      "button",
      { type: "button", id: "save-csv", disabled: this.#isSaving, on: { click: () => this.#save() } },
      "Save as CSV",
    );
    return p.section(
      "History",
      "newest first",
      this.#filter.form((filter) => this.#show(filter, SHOWN), save),
      h("p", { class: "said dim", role: "status" }, this.#saveStatus || null),
      h("ol", { class: "histories" }, fold(matches.slice(0, this.#wanted), nameHeartbeats()).map(historyItem)),
      this.#footer(matches.length),
    );
  }
}
