// The segments of a proof as a bar: which were replayed, by whom, and with what result.

import { h, s } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { AUDIT_STATUS, MODE } from "../lib/labels.js";

const WIDTH = 1000;
const HEIGHT = 26;
const MOST_CELLS = 250;
const RANK = ["plain", "audit", "passed", "failed"];

/** Segment -> the state that it is drawn in. */
export function stateOf(segment, audited) {
  if (segment.failedBy.length) return "failed";
  if (segment.passedBy.length) return "passed";
  return audited.has(segment.segment) ? "audit" : "plain";
}

const auditedNow = (proof) =>
  new Set(
    proof.audits
      .filter((audit) => !["passed", "failed", "confirmed", "voided"].includes(audit.status))
      .flatMap((audit) => audit.segments),
  );

/** At most `MOST_CELLS` cells; a cell of several segments shows the gravest of them. */
function cellsOf(segments, audited) {
  const size = Math.ceil(segments.length / MOST_CELLS);
  const cells = [];
  for (let first = 0; first < segments.length; first += size) {
    const own = segments.slice(first, first + size);
    const state = own
      .map((one) => stateOf(one, audited))
      .reduce((worst, one) => (RANK.indexOf(one) > RANK.indexOf(worst) ? one : worst), "plain");
    cells.push({ state, first: own[0], last: own.at(-1) });
  }
  return cells;
}

function cellTitle({ state, first, last }, names) {
  const which =
    first === last
      ? first.segment === 0
        ? "Segment 0 (initialisation)"
        : `Segment ${first.segment}, steps ${first.firstStep}–${Number(first.firstStep) + Number(first.steps) - 1}`
      : `Segments ${first.segment}–${last.segment}`;
  return `${which}: ${names[state]}`;
}

export function segmentBar(proof, mode) {
  const names = MODE[mode] ?? MODE.exact;
  const audited = auditedNow(proof);
  const cells = cellsOf(proof.segments, audited);
  const pitch = WIDTH / cells.length;
  const gap = Math.min(3, pitch / 5);
  const counts = {};
  for (const one of proof.segments) counts[stateOf(one, audited)] = (counts[stateOf(one, audited)] ?? 0) + 1;
  const label = RANK.filter((name) => counts[name])
    .map((name) => `${counts[name]} ${names[name]}`)
    .join(", ");
  const bars = cells.map((cell, place) =>
    s(
      "g",
      {},
      s("title", {}, cellTitle(cell, names)),
      s("rect", {
        class: `segment ${cell.state}`,
        x: place * pitch + gap / 2,
        y: 3,
        width: pitch - gap,
        height: HEIGHT - 6,
      }),
      cell.state === "failed"
        ? s("rect", { class: "segment flag", x: place * pitch + gap / 2, y: 0, width: pitch - gap, height: 3 })
        : null,
    ),
  );
  return h(
    "div",
    { class: "segments" },
    s(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": `${proof.segments.length} segments: ${label}`,
      },
      bars,
    ),
    h(
      "ul",
      { class: "legend" },
      RANK.filter((name) => counts[name]).map((name) =>
        h(
          "li",
          { key: name },
          h("span", { class: `swatch segment-${name}`, "aria-hidden": "true" }),
          names[name],
          h("span", { class: "num" }, ` ${counts[name]}`),
        ),
      ),
    ),
  );
}

const columns = [
  { head: "Segment", num: true, cell: (one) => p.number(one.segment) },
  {
    head: "Steps",
    cell: (one) =>
      one.segment === 0
        ? "initialisation"
        : h(
            "span",
            { class: "num" },
            `${f.grouped(one.firstStep)} – ${f.grouped(Number(one.firstStep) + Number(one.steps) - 1)}`,
          ),
  },
  { head: "Start state", hide: true, cell: (one) => p.hash(one.start, { copy: "state root" }) },
  { head: "End state", cell: (one) => p.hash(one.end, { copy: "state root" }) },
  { head: "Passed by", cell: (one) => accounts(one.passedBy) },
  { head: "Failed by", cell: (one) => accounts(one.failedBy) },
];

const WHY = {
  largest: "largest update",
  standstill: "precedes a zero update",
  refuted: "a report was refuted",
};

/** What only proofs of tolerant tasks, or few others, have to say. */
const moreColumns = (segments) => [
  segments.some((one) => one.magnitude !== null) && {
    head: "Update size",
    num: true,
    cell: (one) => h("span", { class: "num" }, one.magnitude === null ? "–" : figure(one.magnitude)),
  },
  segments.some((one) => one.required) && {
    head: "Mandatory audit",
    cell: (one) => WHY[one.required] ?? h("span", { class: "dim" }, "–"),
  },
];

const figure = (value) => (typeof value === "number" ? String(Number(value.toPrecision(4))) : value);

const accounts = (list) =>
  list.length ? list.map((one, place) => [place ? ", " : "", p.account(one)]) : h("span", { class: "dim" }, "–");

const TABLE_ROWS = 200;

/** Every segment, behind a disclosure: the bar says enough for most. */
export const segmentTable = (proof) =>
  h(
    "details",
    { class: "disclosure" },
    h("summary", {}, `All ${f.grouped(proof.segments.length)} segments with their state roots`),
    p.table(
      "Segments",
      [...columns, ...moreColumns(proof.segments)].filter(Boolean),
      proof.segments.slice(0, TABLE_ROWS),
      { key: (one) => String(one.segment) },
    ),
    proof.segments.length > TABLE_ROWS ? h("p", { class: "dim" }, `The first ${TABLE_ROWS} are listed.`) : null,
  );

export const auditColumns = [
  { head: "Verifier", cell: (one) => p.account(one.verifier, { copy: true }) },
  { head: "Status", cell: (one) => p.wordBadge(AUDIT_STATUS, one.status) },
  {
    head: "Segments replayed",
    cell: (one) =>
      one.segments.length
        ? h("span", { class: "numbers" }, one.segments.slice(0, 40).join(", "), one.segments.length > 40 ? " …" : "")
        : h("span", { class: "dim" }, one.secretOpened ? "none" : "hidden until revealed"),
  },
  {
    head: "Mismatches",
    cell: (one) =>
      one.failed.length
        ? h("span", { class: "bad-text numbers" }, one.failed.join(", "))
        : h("span", { class: "dim" }, "–"),
  },
  {
    head: "Gas",
    num: true,
    hide: true,
    cell: (one) => h("span", { class: "num", title: f.grouped(one.gas ?? 0) }, one.gas ? f.rough(one.gas) : "–"),
  },
  {
    head: "Deadline",
    hide: true,
    cell: (one) => (Number(one.deadline) ? p.until(one.deadline) : h("span", { class: "dim" }, "–")),
  },
];
