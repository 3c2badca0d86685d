// Relative errors of a tolerant task's segments: one dot per verifier report, with a mark at the tolerance.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

const WIDTH = 720;
const HEIGHT = 170;
const LEFT = 54;
const RIGHT = 12;
const TOP = 12;
const BOTTOM = 26;
const BILLION = 1e9;
const MAX_LABELS = 24;

/** Format parts per billion with two significant digits: "0.4 %" or "30 ppm". */
export function formatRelativeError(parts) {
  const ratio = Number(parts) / BILLION;
  if (ratio > 1e6) return "out of range";
  const [value, unit] = ratio >= 1e-4 || ratio === 0 ? [100 * ratio, "%"] : [1e6 * ratio, "ppm"];
  return `${Number(value.toPrecision(2))}\u202f${unit}`;
}

/** The exponents of the powers of ten that enclose all positive errors and tolerances. */
function decades(reports) {
  const found = reports
    .flatMap((report) => [Number(report.distance), Number(report.threshold)])
    .filter((value) => value > 0);
  const low = Math.floor(Math.log10(Math.min(...found, BILLION)));
  return [low, Math.max(Math.ceil(Math.log10(Math.max(...found, 1))), low + 1)];
}

function errorPlot(reports) {
  const [low, high] = decades(reports);
  const y = (parts) =>
    TOP +
    (HEIGHT - TOP - BOTTOM) * (1 - (Math.max(Math.log10(Math.max(Number(parts), 1e-3)), low) - low) / (high - low));
  const pitch = (WIDTH - LEFT - RIGHT) / reports.length;
  const step = Math.max(1, Math.ceil((high - low) / 4));
  const ticks = Array.from({ length: Math.floor((high - low) / step) + 1 }, (_, index) => low + index * step);
  const every = Math.ceil(reports.length / MAX_LABELS);
  return [
    ticks.map((power) => [
      svg("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: y(10 ** power), y2: y(10 ** power) }),
      svg(
        "text",
        { class: "tick", x: LEFT - 6, y: y(10 ** power) + 4, "text-anchor": "end" },
        formatRelativeError(10 ** power),
      ),
    ]),
    reports.map((report, index) => {
      const x = LEFT + pitch * (index + 0.5);
      const half = Math.min(pitch * 0.36, 16);
      return svg(
        "g",
        {},
        svg(
          "title",
          {},
          `Segment ${report.segment}: relative error ${formatRelativeError(report.distance)}, tolerance ${formatRelativeError(report.threshold)}`,
        ),
        svg("line", { class: "allowed", x1: x - half, x2: x + half, y1: y(report.threshold), y2: y(report.threshold) }),
        report.passed
          ? svg("circle", { class: "distance", cx: x, cy: y(report.distance), r: 3.5 })
          : svg("rect", { class: "distance off", x: x - 4, y: y(report.distance) - 4, width: 8, height: 8 }),
        index % every === 0
          ? svg("text", { class: "tick", x, y: HEIGHT - 8, "text-anchor": "middle" }, report.segment)
          : null,
      );
    }),
  ];
}

const columns = [
  { head: "Segment", num: true, cell: (report) => ui.number(report.segment) },
  { head: "Verifier", cell: (report) => ui.account(report.verifier) },
  {
    head: "Relative error",
    num: true,
    cell: (report) => h("span", { class: "num" }, formatRelativeError(report.distance)),
  },
  {
    head: "Tolerance",
    num: true,
    cell: (report) => h("span", { class: "num" }, formatRelativeError(report.threshold)),
  },
  {
    head: "Worst tensor",
    hide: true,
    cell: (report) => h("bdi", {}, report.tensor === null ? "whole state" : format.sanitize(report.tensor, 60)),
  },
  {
    head: "Verdict",
    cell: (report) =>
      report.passed
        ? ui.badge("passed", "good")
        : [ui.badge("accused", "bad"), Number(report.until) ? [" until ", ui.deadline(report.until)] : null],
  },
];

/** The reports of a tolerant task's verifiers; null where there is none. */
export function segmentErrorPanel(reports) {
  if (!reports.length) return null;
  const sorted = [...reports].sort((a, b) => a.segment - b.segment || (a.verifier < b.verifier ? -1 : 1));
  const failedCount = sorted.filter((report) => !report.passed).length;
  return ui.section(
    "Distance from exact replay",
    "relative to the size of the segment's update",
    h(
      "figure",
      { class: "chart" },
      svg(
        "svg",
        {
          viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
          role: "img",
          "aria-label": `${format.count(sorted.length, "report")}; ${failedCount || "none"} above the tolerance.`,
        },
        errorPlot(sorted),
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
      h("summary", {}, `All ${format.count(sorted.length, "report")}`),
      ui.table("Reports", columns, sorted, { key: (report) => `${report.verifier}${report.segment}` }),
    ),
  );
}
