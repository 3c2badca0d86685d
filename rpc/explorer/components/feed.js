// A paginated list that receives new items at the top while it is shown.

import { f, h, p } from "./tables.js";

export class Feed {
  #lastLoad = Promise.resolve();

  /** `ask(cursor)` gives a page `{items, next}`, or null on a node without an index; `keyOf(item)` tells items apart. */
  constructor(ask, keyOf) {
    this.ask = ask;
    this.keyOf = keyOf;
    this.items = [];
    this.next = null;
    this.indexedFrom = null;
    this.pages = 0;
    this.isLoading = false;
    this.isMissing = false;
  }

  /** Run one load at a time: a refresh that overtook `more` would move the cursor, and leave a gap in the list. */
  #inTurn(load) {
    const result = this.#lastLoad.then(load);
    this.#lastLoad = result.catch(() => {});
    return result;
  }

  /** Load the newest page again. Older pages that were asked for stay, unless too much is new to join them. */
  refresh() {
    return this.#inTurn(() => this.#loadNewest());
  }

  async #loadNewest() {
    const page = await this.ask(null);
    this.isMissing = page === null;
    const { items, next, indexedFrom } = page ?? { items: [], next: null, indexedFrom: null };
    this.indexedFrom = indexedFrom;
    const last = items.length ? this.keyOf(items.at(-1)) : null;
    const joint = this.pages > 1 ? this.items.findIndex((one) => this.keyOf(one) === last) : -1;
    if (joint >= 0) this.items = [...items, ...this.items.slice(joint + 1)];
    else {
      this.items = items;
      this.next = next;
      this.pages = 1;
    }
    return this;
  }

  /** Load the next older page. */
  async more() {
    this.isLoading = true;
    try {
      await this.#inTurn(() => this.#loadOlder());
    } finally {
      this.isLoading = false;
    }
  }

  async #loadOlder() {
    if (this.next === null) return;
    const { items, next } = await this.ask(this.next);
    const known = new Set(this.items.map(this.keyOf));
    this.items = [...this.items, ...items.filter((one) => !known.has(this.keyOf(one)))];
    this.next = next;
    this.pages += 1;
  }

  /** What stands under the list: a button while there is more, then where the node's knowledge begins. */
  button(visit) {
    if (this.next === null)
      return Number(this.indexedFrom)
        ? h("p", { class: "dim" }, `This node's index starts at block ${f.grouped(Number(this.indexedFrom))}.`)
        : null;
    const click = async () => {
      const loading = this.more();
      visit.draw();
      await loading.catch((error) => visit.fail(error));
      visit.draw();
    };
    return p.more(this.isLoading, click);
  }
}

/** The feed of a visit, made once and kept through reloads. */
export function feedOf(visit, name, ask, keyOf) {
  visit.state.feeds ??= {};
  visit.state.feeds[name] ??= new Feed(ask, keyOf);
  return visit.state.feeds[name];
}
