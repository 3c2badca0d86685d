// Relative errors of a tolerant task's segments: one dot per verifier report, with a mark at the tolerance.

import { h, s } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";

const WIDTH = 720;
const HEIGHT = 170;
const [LEFT, RIGHT, TOP, BOTTOM] = [54, 12, 12, 26];
const PARTS = 1e9;
const MOST_LABELS = 24;

/** Parts of the way that the state moved in two digits: "0.4 %", or "30 ppm" where that reads better. */
export function share(parts) {
  const ratio = Number(parts) / PARTS;
  if (ratio > 1e6) return "out of range";
  const [value, unit] = ratio >= 1e-4 || ratio === 0 ? [100 * ratio, "%"] : [1e6 * ratio, "ppm"];
  return `${Number(value.toPrecision(2))}\u202f${unit}`;
}

/** Powers of ten from below the smallest figure to above the largest. */
function decades(reports) {
  const found = reports.flatMap((one) => [Number(one.distance), Number(one.threshold)]).filter((one) => one > 0);
  const low = Math.floor(Math.log10(Math.min(...found, PARTS)));
  return [low, Math.max(Math.ceil(Math.log10(Math.max(...found, 1))), low + 1)];
}

function drawing(reports) {
  const [low, high] = decades(reports);
  const y = (parts) =>
    TOP +
    (HEIGHT - TOP - BOTTOM) * (1 - (Math.max(Math.log10(Math.max(Number(parts), 1e-3)), low) - low) / (high - low));
  const pitch = (WIDTH - LEFT - RIGHT) / reports.length;
  const step = Math.max(1, Math.ceil((high - low) / 4));
  const ticks = Array.from({ length: Math.floor((high - low) / step) + 1 }, (_, place) => low + place * step);
  const every = Math.ceil(reports.length / MOST_LABELS);
  return [
    ticks.map((power) => [
      s("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: y(10 ** power), y2: y(10 ** power) }),
      s("text", { class: "tick", x: LEFT - 6, y: y(10 ** power) + 4, "text-anchor": "end" }, share(10 ** power)),
    ]),
    reports.map((one, place) => {
      const x = LEFT + pitch * (place + 0.5);
      const half = Math.min(pitch * 0.36, 16);
      return s(
        "g",
        {},
        s("title", {}, `Segment ${one.segment}: relative error ${share(one.distance)}, tolerance ${share(one.threshold)}`),
        s("line", { class: "allowed", x1: x - half, x2: x + half, y1: y(one.threshold), y2: y(one.threshold) }),
        one.passed
          ? s("circle", { class: "distance", cx: x, cy: y(one.distance), r: 3.5 })
          : s("rect", { class: "distance off", x: x - 4, y: y(one.distance) - 4, width: 8, height: 8 }),
        place % every === 0
          ? s("text", { class: "tick", x, y: HEIGHT - 8, "text-anchor": "middle" }, one.segment)
          : null,
      );
    }),
  ];
}

const columns = [
  { head: "Segment", num: true, cell: (one) => p.number(one.segment) },
  { head: "Verifier", cell: (one) => p.account(one.verifier) },
  { head: "Relative error", num: true, cell: (one) => h("span", { class: "num" }, share(one.distance)) },
  { head: "Tolerance", num: true, cell: (one) => h("span", { class: "num" }, share(one.threshold)) },
  {
    head: "Worst tensor",
    hide: true,
    cell: (one) => h("bdi", {}, one.tensor === null ? "whole state" : f.clean(one.tensor, 60)),
  },
  {
    head: "Verdict",
    cell: (one) =>
      one.passed
        ? p.badge("passed", "good")
        : [p.badge("accused", "bad"), Number(one.until) ? [" until ", p.until(one.until)] : null],
  },
];

/** The reports of a tolerant task's verifiers; null where there is none. */
export function distancePanel(reports) {
  if (!reports.length) return null;
  const sorted = [...reports].sort((a, b) => a.segment - b.segment || (a.verifier < b.verifier ? -1 : 1));
  const off = sorted.filter((one) => !one.passed).length;
  return p.section(
    "Distance from exact replay",
    "relative to the size of the segment's update",
    h(
      "figure",
      { class: "chart" },
      s(
        "svg",
        {
          viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
          role: "img",
          "aria-label": `${f.count(sorted.length, "report")}; ${off || "none"} above the tolerance.`,
        },
        drawing(sorted),
      ),
      h(
        "ul",
        { class: "legend" },
        h("li", {}, h("span", { class: "swatch distance", "aria-hidden": "true" }), "relative error of a segment"),
        h("li", {}, h("span", { class: "swatch allowed", "aria-hidden": "true" }), "tolerance"),
      ),
    ),
    h(
      "details",
      { class: "disclosure" },
      h("summary", {}, `All ${f.count(sorted.length, "report")}`),
      p.table("Reports", columns, sorted, { key: (one) => `${one.verifier}${one.segment}` }),
    ),
  );
}
