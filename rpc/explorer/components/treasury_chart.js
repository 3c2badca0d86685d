// The treasury chart: cumulative income and payments, and scheduled payments.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { niceTicks } from "../lib/scales.js";
import { timeTo } from "../lib/clock.js";

const WIDTH = 720;
const HEIGHT = 250;
const LEFT = 72;
const RIGHT = 12;
const TOP = 14;
const BOTTOM = 32;
/** The share of the width that shows the past, if payments are scheduled. */
const PAST_WIDTH_SHARE = 0.7;

const tokens = (units) => Number(units) / Number(format.UNITS);

/** Cumulative {block, received, paid} in SOLV after each span, starting from zero. */
export function cumulativeSums(spans) {
  const sums = [{ block: Number(spans[0]?.first ?? 1) - 1, received: 0, paid: 0 }];
  for (const span of spans) {
    const last = sums.at(-1);
    const received = last.received + tokens(span.fees) + tokens(span.tasks) + tokens(span.others);
    sums.push({ block: Number(span.last), received, paid: last.paid + tokens(span.paid) });
  }
  return sums;
}

/** The cumulative amount paid after each scheduled instalment. */
function scheduledPayments(due, clock, paid) {
  let sum = paid;
  return due.map((payment) => ({
    after: Math.max(Number(payment.height) - clock.height, 0),
    paid: (sum += tokens(payment.amount)),
  }));
}

const path = (points) => points.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L");

export function treasuryChart(spans, due, clock) {
  const sums = cumulativeSums(spans);
  const [first, last] = [sums[0], sums.at(-1)];
  const scheduled = scheduledPayments(due, clock, last.paid);
  const top = Math.max(last.received, scheduled.at(-1)?.paid ?? 0, last.paid) || 1;
  const [today, end] = [LEFT + (WIDTH - LEFT - RIGHT) * (scheduled.length ? PAST_WIDTH_SHARE : 1), WIDTH - RIGHT];
  const y = (amount) => TOP + (HEIGHT - TOP - BOTTOM) * (1 - amount / top);
  const past = (block) => LEFT + ((today - LEFT) * (block - first.block)) / Math.max(last.block - first.block, 1);
  const future = (after) => today + ((end - today) * 0.94 * after) / (scheduled.at(-1)?.after || 1);
  const lineOf = (name) => path(sums.map((sum) => [past(sum.block), y(sum[name])]));
  const areaOf = (name) => `M${LEFT} ${y(0)}L${lineOf(name)}L${today} ${y(0)}z`;
  const steps = [[today, y(last.paid)]];
  for (const payment of scheduled)
    steps.push([future(payment.after), steps.at(-1)[1]], [future(payment.after), y(payment.paid)]);
  if (scheduled.length) steps.push([end, steps.at(-1)[1]]);
  const tick = (at, anchor, words) =>
    svg("text", { class: "tick", x: at, y: HEIGHT - 8, "text-anchor": anchor }, words);
  const label = "The treasury's income and payments over time; the totals follow";
  return h(
    "figure",
    { class: "chart treasury-chart" },
    svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": label },
      niceTicks(0, top, 4).map((amount) => [
        svg("line", { class: "grid", x1: LEFT, x2: end, y1: y(amount), y2: y(amount) }),
        svg(
          "text",
          { class: "tick", x: LEFT - 6, y: y(amount) + 4, "text-anchor": "end" },
          format.compact(Number(amount.toPrecision(3))),
        ),
      ]),
      svg("path", { class: "received", d: areaOf("received") }),
      svg("path", { class: "received-line", d: `M${lineOf("received")}` }),
      svg("path", { class: "paid", d: areaOf("paid") }),
      scheduled.length
        ? [
            svg("line", { class: "axis", x1: today, x2: today, y1: TOP, y2: HEIGHT - BOTTOM }),
            svg("path", { class: "to-pay", d: `M${path(steps)}` }),
            tick(end, "end", `in ${timeTo(clock, due.at(-1).height)}`),
          ]
        : null,
      tick(LEFT, "start", `block ${format.grouped(first.block + 1)}`),
      tick(today, scheduled.length ? "middle" : "end", "now"),
    ),
  );
}

/** The chart's legend, with totals and the sources of income. */
export function treasuryLegend(spans, treasury) {
  const sum = (name) => spans.reduce((total, span) => total + BigInt(span[name]), 0n);
  const item = (kind, name, units) =>
    h("span", {}, h("span", { class: `swatch ${kind}` }), `${name} `, ui.roundedAmount(units));
  const from = (name, units) => [name, " ", ui.roundedAmount(units)];
  const sources = [
    from("From fees", sum("fees")),
    from(", from tasks", sum("tasks")),
    from(", from donations and slashes", sum("others")),
  ];
  return [
    h(
      "div",
      { class: "legend" },
      item("received", "received", sum("fees") + sum("tasks") + sum("others")),
      item("paid", "paid", sum("paid")),
      treasury.due.length ? item("to-pay", "owed", treasury.owed) : null,
    ),
    h("p", { class: "dim small" }, sources, "."),
  ];
}
