// The segments of a proof as a bar: which were replayed, by whom, and with what result.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { AUDIT_STATUS, MODE } from "../lib/labels.js";

const WIDTH = 1000;
const HEIGHT = 26;
const MAX_CELLS = 250;
const SEVERITY_ORDER = ["plain", "audit", "passed", "failed"];

/** Segment -> the state that it is drawn in. */
export function stateOf(segment, audited) {
  if (segment.failedBy.length) return "failed";
  if (segment.vouchedBy.length) return "passed";
  return audited.has(segment.segment) ? "audit" : "plain";
}

/** The segments that verifiers owe a verdict on. Those of a sampled audit are secret until then. */
const auditedNow = (proof) =>
  new Set(
    proof.phase === "void"
      ? []
      : proof.audits.filter((audit) => audit.status === "opened").flatMap((audit) => audit.share),
  );

/** At most `MAX_CELLS` cells. A cell of several segments shows their most severe state. */
function cellsOf(segments, audited) {
  const size = Math.ceil(segments.length / MAX_CELLS);
  const cells = [];
  for (let first = 0; first < segments.length; first += size) {
    const own = segments.slice(first, first + size);
    const state = own
      .map((segment) => stateOf(segment, audited))
      .reduce((worst, next) => (SEVERITY_ORDER.indexOf(next) > SEVERITY_ORDER.indexOf(worst) ? next : worst), "plain");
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
  for (const segment of proof.segments)
    counts[stateOf(segment, audited)] = (counts[stateOf(segment, audited)] ?? 0) + 1;
  const label = SEVERITY_ORDER.filter((name) => counts[name])
    .map((name) => `${counts[name]} ${names[name]}`)
    .join(", ");
  const bars = cells.map((cell, index) =>
    svg(
      "g",
      {},
      svg("title", {}, cellTitle(cell, names)),
      svg("rect", {
        class: `segment ${cell.state}`,
        x: index * pitch + gap / 2,
        y: 3,
        width: pitch - gap,
        height: HEIGHT - 6,
      }),
      cell.state === "failed"
        ? svg("rect", { class: "segment flag", x: index * pitch + gap / 2, y: 0, width: pitch - gap, height: 3 })
        : null,
    ),
  );
  return h(
    "div",
    { class: "segments" },
    svg(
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
      SEVERITY_ORDER.filter((name) => counts[name]).map((name) =>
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
  { head: "Segment", num: true, cell: (segment) => ui.number(segment.segment) },
  {
    head: "Steps",
    cell: (segment) =>
      segment.segment === 0
        ? "initialisation"
        : h(
            "span",
            { class: "num" },
            `${format.grouped(segment.firstStep)} – ${format.grouped(Number(segment.firstStep) + Number(segment.steps) - 1)}`,
          ),
  },
  { head: "Start state", hide: true, cell: (segment) => ui.hash(segment.start, { copy: "state root" }) },
  { head: "End state", cell: (segment) => ui.hash(segment.end, { copy: "state root" }) },
  { head: "Passed by", cell: (segment) => accountLinks(segment.vouchedBy) },
  { head: "Failed by", cell: (segment) => accountLinks(segment.failedBy) },
];

const MANDATORY_AUDIT_REASONS = {
  largest: "largest update",
  standstill: "precedes a zero update",
  failed: "an earlier verifier failed it",
  refuted: "a report was refuted",
};

/** Columns that are shown only if some segment has a value for them. */
const optionalColumns = (segments) => [
  segments.some((segment) => segment.magnitude !== null) && {
    head: "Update size",
    num: true,
    cell: (segment) =>
      h("span", { class: "num" }, segment.magnitude === null ? "–" : formatMagnitude(segment.magnitude)),
  },
  segments.some((segment) => segment.required) && {
    head: "Mandatory audit",
    cell: (segment) => MANDATORY_AUDIT_REASONS[segment.required] ?? h("span", { class: "dim" }, "–"),
  },
];

const formatMagnitude = (value) => (typeof value === "number" ? String(Number(value.toPrecision(4))) : value);

const accountLinks = (list) =>
  list.length
    ? list.map((account, index) => [index ? ", " : "", ui.account(account)])
    : h("span", { class: "dim" }, "–");

const TABLE_ROWS = 200;

/** The table of segments, collapsed by default. */
export const segmentTable = (proof) =>
  h(
    "details",
    { class: "disclosure" },
    h("summary", {}, `All ${format.grouped(proof.segments.length)} segments with their state roots`),
    ui.table(
      "Segments",
      [...columns, ...optionalColumns(proof.segments)].filter(Boolean),
      proof.segments.slice(0, TABLE_ROWS),
      { key: (segment) => String(segment.segment) },
    ),
    proof.segments.length > TABLE_ROWS ? h("p", { class: "dim" }, `The first ${TABLE_ROWS} are listed.`) : null,
  );

function auditedSegments({ status, segments, share, secretOpened }) {
  if (segments.length || share.length) return ui.numberList(segments.length ? segments : share);
  return h("span", { class: "dim" }, secretOpened || status === "replaced" ? "none" : "hidden until revealed");
}

/** Whether an audit waits for its verifier. In the other statuses, its `deadline` is not the verifier's. */
export const isOwed = (audit) => ["drawn", "opened", "called", "failed"].includes(audit.status);

export const auditColumns = [
  { head: "Verifier", cell: (audit) => ui.account(audit.verifier, { copy: true }) },
  { head: "Status", cell: (audit) => ui.enumBadge(AUDIT_STATUS, audit.status) },
  { head: "Segments", cell: auditedSegments },
  {
    head: "Mismatches",
    cell: (audit) =>
      audit.failed.length
        ? h("span", { class: "bad-text numbers" }, audit.failed.join(", "))
        : h("span", { class: "dim" }, "–"),
  },
  {
    head: "Gas",
    num: true,
    hide: true,
    cell: (audit) =>
      h(
        "span",
        { class: "num", title: format.grouped(audit.gas ?? 0) },
        Number(audit.gas) ? format.compact(audit.gas) : "–",
      ),
  },
  {
    head: "Deadline",
    hide: true,
    cell: (audit) => (isOwed(audit) ? ui.deadline(audit.deadline) : h("span", { class: "dim" }, "–")),
  },
];
