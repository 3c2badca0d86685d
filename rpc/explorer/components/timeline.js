// The timeline: events in order, each with its block and time. Minor events are shown smaller.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { eventKind, describeEvent } from "../lib/event_text.js";
import * as coverage from "./coverage.js";

const TONE = {
  settled: "good",
  verdict: "good",
  proof_voided: "bad",
  proof_dropped: "bad",
  slashed: "bad",
  failed: "bad",
  dispute_opened: "bad",
  dispute_claimed: "bad",
  acceptance_missed: "bad",
  training_missed: "bad",
  solver_silent: "bad",
  verdict_against: "bad",
  verdict_near: "good",
  verdict_far: "bad",
  verifier_replaced: "bad",
  segment_reported: "good",
  segment_accused: "bad",
  verifier_refuted: "bad",
  claim_refuted: "bad",
  task_profiled: "good",
  task_unfit: "bad",
  profile_refuted: "bad",
  accusation_stood: "bad",
  witness_refuted: "bad",
  witness_doubted: "bad",
  witness_won: "good",
  witness_forced: "mark",
  placed: "good",
  placement_failed: "bad",
  placement_lost: "bad",
  chunk_refused: "bad",
  state_demanded: "bad",
  state_withheld: "bad",
  verifier_withheld: "bad",
  state_rejected: "bad",
  state_delivered: "good",
  dispute_decided: "mark",
  assigned: "mark",
  proof: "mark",
  submitted: "mark",
};
const MINOR = new Set([
  "tasks.Located",
  "bond_locked",
  "dispute_claimed",
  "dispute_closed",
  "heartbeats",
  "audit_accepted",
  "profile_accepted",
  "witness_called",
  "witness_stood",
  "receipt_signed",
  "committee_drawn",
  "placement_released",
  "placement_ended",
  "commitment_made",
  "commitment_ended",
]);

function heartbeats(run) {
  const [first, last] = [run[0], run.at(-1)];
  if (run.length === 1) return ["The solver reported step ", ui.number(first.step), "."];
  return [format.count(run.length, "report"), ": step ", ui.number(first.step), " → ", ui.number(last.step), "."];
}

/** Event kind -> the kinds that make it redundant in the same block. */
const COVERED_BY = {
  bond_locked: ["assigned", "verifier_drawn", "profiler_drawn"],
  dispute_claimed: ["dispute_opened", "state_demanded"],
  slashed: [
    "proof_voided",
    "verifier_refuted",
    "witness_refuted",
    "acceptance_missed",
    "training_missed",
    "verifier_replaced",
    "profile_refuted",
  ],
};
/** What follows from the other events, or has a panel of its own on a task's page. */
const IMPLIED = new Set(["status", "bond_unlocked", "paid", "continued", "tasks.Named"]);

/** Drop redundant events, and merge consecutive heartbeats into one item. */
export function condense(entries) {
  const items = [];
  const kinds = new Set(entries.map((event) => `${event.block} ${event.kind}`));
  // In tolerant mode, a verdict does not mean that the checkpoints match bit for bit.
  const isTolerant = entries.some((event) => event.kind === "segment_reported");
  for (const original of entries) {
    const entry = isTolerant && original.kind === "verdict" ? { ...original, kind: "verdict_near" } : original;
    const last = items.at(-1);
    if (IMPLIED.has(entry.kind)) continue;
    if (COVERED_BY[entry.kind]?.some((kind) => kinds.has(`${entry.block} ${kind}`))) continue;
    if (entry.kind !== "heartbeat") items.push(entry);
    else if (last?.kind === "heartbeats" && last.attempt === entry.attempt) last.run.push(entry);
    else items.push({ ...entry, kind: "heartbeats", run: [entry] });
  }
  return items;
}

function timelineItem(entry) {
  const end = entry.kind === "heartbeats" ? entry.run.at(-1) : entry;
  const kind = eventKind(entry);
  return h(
    "li",
    {
      class: `timeline-item ${TONE[kind] ?? "plain"}${MINOR.has(kind) ? " minor" : ""}`,
      key: `${entry.blockHash}-${entry.index}`,
    },
    h("div", { class: "timeline-text" }, entry.kind === "heartbeats" ? heartbeats(entry.run) : describeEvent(entry)),
    h(
      "div",
      { class: "timeline-when" },
      ui.block(end.block),
      " · ",
      ui.time(end.time),
      entry.extrinsicHash && entry.kind !== "heartbeats"
        ? [
            " · ",
            h("a", { href: ui.href("extrinsic", entry.extrinsicHash), "aria-label": "its extrinsic" }, "extrinsic"),
          ]
        : null,
    ),
  );
}

/** The events in the given order, with a heading for each attempt if there were several. */
export function timeline(entries) {
  if (!entries.length) return h("p", { class: "empty" }, "No events yet.");
  const items = condense(entries);
  const hasSeveralAttempts = new Set(items.map((event) => event.attempt ?? 0)).size > 1;
  const rows = [];
  let attempt = null;
  for (const entry of items) {
    if (hasSeveralAttempts && entry.attempt !== attempt && entry.attempt > 0)
      rows.push(
        h(
          "li",
          { class: "timeline-attempt", key: `attempt-${entry.attempt}-${entry.index}` },
          `Attempt ${entry.attempt}`,
        ),
      );
    attempt = entry.attempt;
    rows.push(timelineItem(entry));
  }
  return h("ol", { class: "timeline" }, rows);
}

/** A timeline whose events before `indexedFrom` are unknown, unless that is 0. */
export const timelineFrom = (entries, indexedFrom) => [
  coverage.missingNote("the events", indexedFrom),
  entries.length || !Number(indexedFrom) ? timeline(entries) : null,
];
