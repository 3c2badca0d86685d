// A progress track: completed, current and upcoming stages.

import { h } from "../lib/dom.js";

const STATE_LABELS = { done: "done", now: "now", bad: "failed", todo: "upcoming" };

/** Each stage is `{name, state: "done" | "now" | "bad" | "todo", note}`. */
export const progressTrack = (label, stages) =>
  h(
    "ol",
    { class: "track", "aria-label": label },
    stages
      .filter(Boolean)
      .map(({ name, state, note }) =>
        h(
          "li",
          { class: `stage ${state}`, key: name },
          h("span", { class: "stage-name" }, name, h("span", { class: "offscreen" }, ` (${STATE_LABELS[state]})`)),
          note ? h("span", { class: "stage-note" }, note) : null,
        ),
      ),
  );
