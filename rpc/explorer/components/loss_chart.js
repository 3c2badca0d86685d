// Loss curves on a logarithmic or linear scale, with marks where a loss is not finite, and a readout for the pointer or
// the arrow keys. A series is `{name, style, points}`, and `style` a class of `styles/charts.css`.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { linearAxis, logAxis, niceTicks } from "../lib/scales.js";

const ID = "loss-curve";
const WIDTH = 720;
const HEIGHT = 220;
const LEFT = 46;
const RIGHT = 12;
const TOP = 12;
const BOTTOM = 26;
/** The number of styles `series-N`. */
export const SERIES_STYLES = 6;

const isFinite = (point) => Number.isFinite(point.loss);

function buildScale(points, steps, isLog) {
  const canDraw = (point) => isFinite(point) && (!isLog || point.loss > 0);
  const losses = points.filter(canDraw).map((point) => point.loss);
  const axis = isLog ? logAxis(losses) : linearAxis(losses);
  const lastStep = Math.max(Number(steps) || 0, ...points.map((point) => point.step), 1);
  return {
    canDraw,
    lastStep,
    ticks: axis.ticks,
    x: (step) => LEFT + ((WIDTH - LEFT - RIGHT) * step) / lastStep,
    y: (loss) => TOP + (HEIGHT - TOP - BOTTOM) * (1 - axis.share(loss)),
  };
}

/** A path through the points, with a gap for each that the scale cannot show. */
function pathOf(points, scale) {
  const parts = [];
  let pen = "M";
  for (const point of points) {
    if (scale.canDraw(point)) {
      parts.push(`${pen}${scale.x(point.step).toFixed(1)} ${scale.y(point.loss).toFixed(1)}`);
      pen = "L";
    } else pen = "M";
  }
  return parts.join("") || `M${LEFT} ${TOP}`;
}

function tickText(tick) {
  const rounded = Number(tick.toPrecision(6));
  const isLong = (tick !== 0 && Math.abs(tick) < 0.001) || Math.abs(tick) >= 1e5;
  return isLong ? rounded.toExponential() : String(rounded);
}

function axes(scale) {
  const stepTicks = niceTicks(0, scale.lastStep, 5).filter((tick) => Number.isInteger(tick));
  const anchor = (tick) => (tick === 0 ? "start" : scale.x(tick) > WIDTH - 40 ? "end" : "middle");
  return [
    scale.ticks.map((tick) => [
      svg("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: scale.y(tick), y2: scale.y(tick) }),
      svg("text", { class: "tick", x: LEFT - 6, y: scale.y(tick) + 4, "text-anchor": "end" }, tickText(tick)),
    ]),
    stepTicks.map((tick) =>
      svg(
        "text",
        { class: "tick", x: scale.x(tick), y: HEIGHT - 6, "text-anchor": anchor(tick) },
        format.grouped(tick),
      ),
    ),
    svg("line", { class: "axis", x1: LEFT, x2: WIDTH - RIGHT, y1: HEIGHT - BOTTOM, y2: HEIGHT - BOTTOM }),
  ];
}

function drawSeries({ style, points }, scale) {
  const mark = (point) =>
    svg(
      "path",
      { class: "not-finite", d: `M${scale.x(point.step) - 4} ${TOP}l8 8m0-8l-8 8` },
      svg("title", {}, `step ${point.step}: ${format.float(point.loss)}`),
    );
  const drawn = points.filter(scale.canDraw);
  const dot = (point) =>
    svg("circle", { class: `dot ${style}`, cx: scale.x(point.step), cy: scale.y(point.loss), r: 3 });
  return [
    svg("path", { class: `line ${style}`, d: pathOf(points, scale) }),
    drawn.length === 1 ? dot(drawn[0]) : null,
    points.filter((point) => !isFinite(point)).map(mark),
  ];
}

const nearest = (items, distance) => items.reduce((best, item) => (distance(item) < distance(best) ? item : best));

/**
 * Shows the losses at one step. Plain DOM, because it follows the pointer. Its text stays when the focus leaves: else the
 * page would shift under the click that took the focus.
 */
class Readout {
  constructor(series, scale) {
    this.series = series;
    this.scale = scale;
    const steps = new Set(series.flatMap(({ points }) => points.map((point) => point.step)));
    this.steps = [...steps].sort((step, other) => step - other);
  }

  /** The text for one series. One that has no loss at this very step gives its nearest, and says so. */
  #describe({ name, points }, step) {
    if (step < points[0].step || step > points.at(-1).step) return null;
    const point = nearest(points, (other) => Math.abs(other.step - step));
    return `${name} ${format.float(point.loss, 6)}${point.step === step ? "" : ` (step ${format.grouped(point.step)})`}`;
  }

  show(step) {
    const figure = document.getElementById(ID);
    figure.shownStep = step; // a redraw makes a new `Readout`, and keeps the element
    const crosshair = figure.querySelector(".cross");
    crosshair.setAttribute("transform", `translate(${this.scale.x(step)} 0)`);
    crosshair.classList.add("on");
    const losses = this.series.map((curve) => this.#describe(curve, step)).filter(Boolean);
    figure.querySelector(".reading").textContent = `step ${format.grouped(step)}: ${losses.join(", ")}`;
  }

  at(event) {
    const box = event.currentTarget.getBoundingClientRect();
    const x = ((event.clientX - box.left) / box.width) * WIDTH;
    this.show(nearest(this.steps, (step) => Math.abs(this.scale.x(step) - x)));
  }

  key(event) {
    const move = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -Infinity, End: Infinity }[event.key];
    if (move === undefined) return;
    event.preventDefault();
    const last = this.steps.length - 1;
    const shown = this.steps.indexOf(document.getElementById(ID).shownStep);
    this.show(this.steps[Math.max(0, Math.min(last, (shown < 0 ? last : shown) + move))]);
  }
}

function summary({ name, points }) {
  const [first, last] = [points[0], points.at(-1)];
  return `${name}: ${format.float(first.loss)} at step ${first.step}, ${format.float(last.loss)} at step ${last.step}.`;
}

/** What the lines leave out. */
function omissions(points, scale) {
  const notFinite = points.filter((point) => !isFinite(point)).length;
  const notPositive = points.filter((point) => isFinite(point) && !scale.canDraw(point)).length;
  const counts = [notFinite && `${notFinite} not finite`, notPositive && `${notPositive} zero or negative`].filter(
    Boolean,
  );
  return counts.length ? h("span", { class: "dim" }, `Not drawn: ${counts.join(", ")}.`) : null;
}

function scaleSwitch(isLog, context) {
  const button = (text, value) => {
    const click = () => {
      context.state.isLogScale = value;
      context.draw();
    };
    return h("button", { type: "button", "aria-pressed": String(value === isLog), on: { click } }, text);
  };
  const group = { class: "filters", role: "group", "aria-label": "Scale of the loss" };
  return h("span", group, button("log", true), button("linear", false));
}

/** A piece of a series' line, for a legend. */
export const seriesKey = (style) =>
  svg(
    "svg",
    { class: "series-key", viewBox: "0 0 22 8", width: 22, height: 8, "aria-hidden": "true" },
    svg("path", { class: style, d: "M0 4h22" }),
  );

/** A chart of at least `steps` steps. Until the reader chooses a scale, it is logarithmic if that hides no loss. */
export function lossChart(allSeries, steps, context) {
  const series = allSeries.filter((curve) => curve.points.length);
  if (!series.length) return h("p", { class: "empty" }, "No loss has been reported yet.");
  const points = series.flatMap((curve) => curve.points);
  const isLog = context.state.isLogScale ?? points.filter(isFinite).every((point) => point.loss > 0);
  const scale = buildScale(points, steps, isLog);
  const readout = new Readout(series, scale);
  const props = {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    role: "img",
    tabindex: 0,
    "aria-label": `${series.map(summary).join(" ")} Use the arrow keys to read single steps.`,
    on: {
      pointermove: (event) => readout.at(event),
      pointerdown: (event) => readout.at(event),
      keydown: (event) => readout.key(event),
    },
  };
  const crosshair = svg("g", { class: "cross" }, svg("line", { y1: TOP, y2: HEIGHT - BOTTOM }));
  return h(
    "figure",
    { class: "chart", id: ID },
    svg(
      "svg",
      props,
      axes(scale),
      series.map((curve) => drawSeries(curve, scale)),
      crosshair,
    ),
    h(
      "figcaption",
      {},
      scaleSwitch(isLog, context),
      omissions(points, scale),
      h("span", { class: "reading", role: "status", keep: true, key: series.map((curve) => curve.name).join() }),
    ),
  );
}

/** One task's chart, with a line for each attempt. */
export function lossCurve(points, steps, context) {
  const attempts = [...new Set(points.map((point) => point.attempt))];
  const series = attempts.map((attempt) => ({
    name: attempts.length > 1 ? `attempt ${attempt} loss` : "loss",
    style: attempt === attempts.at(-1) ? "series-0" : "earlier",
    points: points.filter((point) => point.attempt === attempt),
  }));
  const legend = h("p", { class: "dim small" }, "Grey: earlier attempts, which were refuted or timed out.");
  return [lossChart(series, steps, context), attempts.length > 1 ? legend : null];
}
