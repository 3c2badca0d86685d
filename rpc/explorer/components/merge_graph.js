// The graph of data-parallel training: a column per round, a node per shard, and an edge per merged model.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { FOOTING, TASK_STATUS } from "../lib/labels.js";

const WIDTH = 720;
const RADIUS = 9;
const MARGIN = 24;
/** The minimum distance between columns. A graph that does not fit scrolls. */
const MIN_GAP = 14;
const LABEL_HEIGHT = 18;

/** Where each task lies: rounds from left to right, shards in the order in which the next merge reads them. */
function layOut(origins) {
  const columns = new Map();
  origins.forEach((origin) => columns.set(origin.distance, [...(columns.get(origin.distance) ?? []), origin]));
  const last = Math.max(...columns.keys());
  const tallest = Math.max(...[...columns.values()].map((column) => column.length));
  const gap = Math.max(MIN_GAP, (WIDTH - 2 * MARGIN) / Math.max(last, 1));
  const radius = Math.min(RADIUS, 0.3 * gap);
  const row = 2 * radius + 16;
  const positions = new Map();
  columns.forEach((column, distance) => {
    const [x, top] = [MARGIN + (last - distance) * gap, ((tallest - column.length) * row) / 2];
    column.forEach((origin, index) => positions.set(origin.task, { x, y: top + row * (index + 0.5), radius, origin }));
  });
  return { positions, columns, last, gap, width: 2 * MARGIN + Math.max(last, 1) * gap, height: tallest * row };
}

/** The column labels: the number of each round, or of every fifth if they are close. */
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
    .map((distance) =>
      svg("text", { class: "merge-graph-label", x: MARGIN + (last - distance) * gap, y: height + 12 }, label(distance)),
    );
}

const titleOf = (origin, isMerge) =>
  [
    origin.name ? format.sanitize(origin.name, 48) : format.shortHash(origin.task),
    isMerge ? "final merge" : format.count(origin.steps, "step"),
    origin.solver ? `by ${format.shortAccount(origin.solver)}` : "no solver yet",
    (TASK_STATUS[origin.status] ?? [])[1] ?? format.words(origin.status),
  ].join(", ");

const node = ({ x, y, radius, origin }, isMerge) =>
  svg(
    "a",
    { key: origin.task, href: ui.href("task", origin.task), "aria-label": titleOf(origin, isMerge) },
    svg("title", {}, titleOf(origin, isMerge)),
    svg("circle", {
      class: `merge-graph-node ${(TASK_STATUS[origin.status] ?? ["plain"])[0]}`,
      cx: x,
      cy: y,
      r: radius,
    }),
  );

/** The merge graph, or null for a task without source tasks. */
export function mergeGraphPanel(origins, endsInMerge) {
  if (!origins.length) return null;
  const layout = layOut(origins);
  const { positions, last, gap, width, height } = layout;
  const isTruncated = origins.some((origin) => origin.madeOf.some(({ task }) => !positions.has(task)));
  // Momentum reads the round before the last, too. Between close columns those lines would cover all others.
  const isDrawn = (from, to) => from !== undefined && (gap > 60 || from.origin.distance === to.distance + 1);
  const lines = origins.flatMap((origin) =>
    origin.madeOf
      .filter(({ task }) => isDrawn(positions.get(task), origin))
      .map(({ task }) => {
        const [from, to] = [positions.get(task), positions.get(origin.task)];
        const middle = (from.x + to.x) / 2;
        return svg("path", {
          class: "merge-graph-line",
          d: `M${from.x} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${to.x} ${to.y}`,
        });
      }),
  );
  const [first, ...others] = origins.filter((origin) => !origin.madeOf.length);
  const solvers = new Set(origins.map((origin) => origin.solver).filter(Boolean));
  const sourceCount = origins[0].madeOf.length;
  return ui.section(
    "Data-parallel training",
    `${format.count(origins.length, "task")} by ${format.count(solvers.size, "solver")}, merged from left to right`,
    h(
      "div",
      { class: "merge-graph-frame", tabindex: 0, role: "region", "aria-label": "Rounds and shards" },
      svg(
        "svg",
        {
          class: gap > 30 ? "merge-graph" : "merge-graph close",
          viewBox: `0 0 ${width} ${height + LABEL_HEIGHT}`,
          style: { "min-width": `${last * MIN_GAP}px` },
          role: "img",
          "aria-label": "Which tasks were merged",
        },
        lines,
        [...positions.values()].map((position) => node(position, endsInMerge && !position.origin.distance)),
        isTruncated ? null : labels(layout, endsInMerge),
      ),
    ),
    h("p", {}, `Started from the weights of ${format.count(sourceCount, "task")}: `, [
      origins[0].madeOf.map(({ task }, index) => [index ? ", " : "", ui.task(task)]),
      ". ",
      isTruncated ? "For earlier rounds, open the leftmost tasks, unless they have been pruned. " : null,
      first && !others.length ? `A single solver trained the first ${format.count(first.steps, "step")}. ` : null,
      FOOTING[["fallen", "open", "proven"].find((level) => origins.some(({ footing }) => footing === level))][1],
    ]),
  );
}
