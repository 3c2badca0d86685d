// The graph of data-parallel training: a column per round, a node per shard, and an edge per merged model.

import { h, s } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { FOOTING, TASK_STATUS } from "../lib/labels.js";

const WIDTH = 720;
const RADIUS = 9;
const MARGIN = 24;
/** Columns are at least so far apart; a picture with more of them than fit is scrolled. */
const LEAST_GAP = 14;
const LABELS = 18;

/** Where each task lies: rounds from left to right, shards in the order in which the next merge reads them. */
function places(origins) {
  const columns = new Map();
  origins.forEach((one) => columns.set(one.distance, [...(columns.get(one.distance) ?? []), one]));
  const last = Math.max(...columns.keys());
  const tallest = Math.max(...[...columns.values()].map((column) => column.length));
  const gap = Math.max(LEAST_GAP, (WIDTH - 2 * MARGIN) / Math.max(last, 1));
  const radius = Math.min(RADIUS, 0.3 * gap);
  const row = 2 * radius + 16;
  const found = new Map();
  columns.forEach((column, distance) => {
    const [x, top] = [MARGIN + (last - distance) * gap, ((tallest - column.length) * row) / 2];
    column.forEach((one, place) => found.set(one.task, { x, y: top + row * (place + 0.5), radius, one }));
  });
  return { found, columns, last, gap, width: 2 * MARGIN + Math.max(last, 1) * gap, height: tallest * row };
}

/** What stands below columns: the number of each round, or of every fifth where they are close. */
function labels({ columns, last, gap, height }, endsInMerge) {
  const hasStart = last > 1 && columns.get(last).length === 1;
  const label = (distance) => {
    const round = last - distance + (hasStart ? 0 : 1);
    if (!distance && endsInMerge) return "merge";
    if (!round) return "start";
    const isFree = !endsInMerge || distance * gap > 30;
    return isFree && (gap > 30 || round % 5 === 0) ? String(round) : null;
  };
  return [...columns.keys()]
    .filter(label)
    .map((one) => s("text", { class: "weave-label", x: MARGIN + (last - one) * gap, y: height + 12 }, label(one)));
}

const titleOf = (one, isMerge) =>
  [
    one.name ? f.clean(one.name, 48) : f.shortHash(one.task),
    isMerge ? "final merge" : f.count(one.steps, "step"),
    one.solver ? `by ${f.shortAccount(one.solver)}` : "no solver yet",
    (TASK_STATUS[one.status] ?? [])[1] ?? f.words(one.status),
  ].join(", ");

const node = ({ x, y, radius, one }, isMerge) =>
  s(
    "a",
    { key: one.task, href: p.href("task", one.task), "aria-label": titleOf(one, isMerge) },
    s("title", {}, titleOf(one, isMerge)),
    s("circle", { class: `weave-node ${(TASK_STATUS[one.status] ?? ["plain"])[0]}`, cx: x, cy: y, r: radius }),
  );

/** Nothing for a task that was not made of others. */
export function weavePanel(origins, endsInMerge) {
  if (!origins.length) return null;
  const laid = places(origins);
  const { found, last, gap, width, height } = laid;
  const isCut = origins.some((one) => one.madeOf.some(({ task }) => !found.has(task)));
  // Momentum reads the round before the last, too. Between close columns those lines would cover all others.
  const isDrawn = (from, to) => from !== undefined && (gap > 60 || from.one.distance === to.distance + 1);
  const lines = origins.flatMap((one) =>
    one.madeOf
      .filter(({ task }) => isDrawn(found.get(task), one))
      .map(({ task }) => {
        const [from, to] = [found.get(task), found.get(one.task)];
        const middle = (from.x + to.x) / 2;
        return s("path", {
          class: "weave-line",
          d: `M${from.x} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${to.x} ${to.y}`,
        });
      }),
  );
  const [first, ...others] = origins.filter((one) => !one.madeOf.length);
  const solvers = new Set(origins.map((one) => one.solver).filter(Boolean));
  const made = origins[0].madeOf.length;
  return p.section(
    "Data-parallel training",
    `${f.count(origins.length, "task")} by ${f.count(solvers.size, "solver")}, merged from left to right`,
    h(
      "div",
      { class: "weave-frame", tabindex: 0, role: "region", "aria-label": "Rounds and shards" },
      s(
        "svg",
        {
          class: gap > 30 ? "weave" : "weave close",
          viewBox: `0 0 ${width} ${height + LABELS}`,
          style: { "min-width": `${last * LEAST_GAP}px` },
          role: "img",
          "aria-label": "Which tasks were merged",
        },
        lines,
        [...found.values()].map((place) => node(place, endsInMerge && !place.one.distance)),
        isCut ? null : labels(laid, endsInMerge),
      ),
    ),
    h("p", {}, `Started from the weights of ${f.count(made, "task")}: `, [
      origins[0].madeOf.map(({ task }, place) => [place ? ", " : "", p.task(task)]),
      ". ",
      isCut ? "For earlier rounds, open the leftmost tasks, unless they have been pruned. " : null,
      first && !others.length ? `A single solver trained the first ${f.count(first.steps, "step")}. ` : null,
      FOOTING[["fallen", "open", "proven"].find((one) => origins.some(({ footing }) => footing === one))][1],
    ]),
  );
}
