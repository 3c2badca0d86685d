// A progress track: completed, current and upcoming stages.

import { h } from "../lib/dom.js";

const WORDS = { done: "done", now: "now", bad: "failed", todo: "upcoming" };

/** `stations`: {name, state: "done" | "now" | "bad" | "todo", note}. Later ones than the last that happened are drawn pale. */
export const track = (label, stations) =>
  h(
    "ol",
    { class: "track", "aria-label": label },
    stations
      .filter(Boolean)
      .map(({ name, state, note }) =>
        h(
          "li",
          { class: `station ${state}`, key: name },
          h("span", { class: "station-name" }, name, h("span", { class: "offscreen" }, ` (${WORDS[state]})`)),
          note ? h("span", { class: "station-note" }, note) : null,
        ),
      ),
  );
