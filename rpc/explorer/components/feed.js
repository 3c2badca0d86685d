// A paginated list that receives new items at the top while it is shown.

import * as ui from "./common.js";
import * as coverage from "./coverage.js";

export class Feed {
  #lastLoad = Promise.resolve();

  /** `fetchPage(cursor)` gives a page `{items, next}`, or null on a node without an index; `keyOf(item)` tells items apart. */
  constructor(fetchPage, keyOf) {
    this.fetchPage = fetchPage;
    this.keyOf = keyOf;
    this.items = [];
    this.next = null;
    this.indexedFrom = null;
    this.pages = 0;
    this.isLoading = false;
    this.isMissing = false;
  }

  /** Run one load at a time: a refresh that overtook `more` would move the cursor, and leave a gap in the list. */
  #enqueue(load) {
    const result = this.#lastLoad.then(load);
    this.#lastLoad = result.catch(() => {});
    return result;
  }

  /** Load the newest page again. Older pages that were asked for stay, unless too much is new to join them. */
  refresh() {
    return this.#enqueue(() => this.#loadNewest());
  }

  async #loadNewest() {
    const page = await this.fetchPage(null);
    this.isMissing = page === null;
    const { items, next, indexedFrom } = page ?? { items: [], next: null, indexedFrom: null };
    const last = items.length ? this.keyOf(items.at(-1)) : null;
    const overlap = this.pages > 1 ? this.items.findIndex((item) => this.keyOf(item) === last) : -1;
    if (overlap >= 0) this.items = [...items, ...this.items.slice(overlap + 1)];
    else {
      this.items = items;
      this.next = next;
      this.indexedFrom = indexedFrom;
      this.pages = 1;
    }
    return this;
  }

  /** Load the next older page. */
  async more() {
    this.isLoading = true;
    try {
      await this.#enqueue(() => this.#loadOlder());
    } finally {
      this.isLoading = false;
    }
  }

  async #loadOlder() {
    if (this.next === null) return;
    const { items, next, indexedFrom } = await this.fetchPage(this.next);
    const known = new Set(this.items.map(this.keyOf));
    this.items = [...this.items, ...items.filter((item) => !known.has(this.keyOf(item)))];
    this.next = next;
    this.indexedFrom = indexedFrom;
    this.pages += 1;
  }

  /** The list's footer: "Show more", or at its end the first indexed block. */
  button(context) {
    if (this.next === null) return coverage.missingNote("the history", this.indexedFrom);
    const click = async () => {
      const loading = this.more();
      context.draw();
      await loading.catch((error) => context.fail(error));
      context.draw();
    };
    return ui.showMoreButton(this.isLoading, click);
  }
}

/** An open page's feed, created once and kept across reloads. */
export function feedOf(context, name, fetchPage, keyOf) {
  context.state.feeds ??= {};
  context.state.feeds[name] ??= new Feed(fetchPage, keyOf);
  return context.state.feeds[name];
}
