// Buttons that page through a long list of known length.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";

export const PAGE_ROWS = 200;

/** The controls for the page that starts at row `offset`, or null if one page has all. `go` takes another offset. */
export function pager(what, offset, total, go) {
  if (total <= PAGE_ROWS) return null;
  const last = Math.floor((total - 1) / PAGE_ROWS) * PAGE_ROWS;
  // A disabled button would lose the keyboard's focus.
  const button = (text, target) =>
    h("button", { type: "button", "aria-disabled": String(target === offset), on: { click: () => go(target) } }, text);
  const end = Math.min(offset + PAGE_ROWS, total);
  return h(
    "nav",
    { class: "pager", "aria-label": `Pages of ${what}` },
    button("First", 0),
    button("Previous", Math.max(offset - PAGE_ROWS, 0)),
    h(
      "span",
      { class: "num", role: "status" },
      `rows ${format.grouped(offset + 1)} to ${format.grouped(end)} of ${format.grouped(total)}`,
    ),
    button("Next", Math.min(offset + PAGE_ROWS, last)),
    button("Last", last),
  );
}
