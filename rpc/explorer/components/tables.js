// Shared by pages: table columns for blocks, extrinsics, tasks and disputes, filters, and the "not found" state.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { scoreCell } from "./score.js";
import { summarizeFields } from "./value.js";
import { DISPUTE_STATUS, ENDED_WITHOUT_RESULT, TASK_STATUS, isEvaluation } from "../lib/labels.js";
import * as coverage from "./coverage.js";

/** The page for an unknown id. */
export const notFound = (what, id, hint) => [
  ui.heading(what, coverage.isCatchingUp() ? "Unknown until this node has caught up" : `No such ${what.toLowerCase()}`),
  ui.notice(
    "plain",
    "Not found on this node",
    h("p", { class: "wrap" }, h("span", { class: "mono" }, format.sanitize(id, 120))),
    h("p", {}, hint ?? "It may be on another network, may not exist yet, or may have been pruned from this node."),
  ),
];

const finalityBadge = (block) =>
  block.finalized ? ui.badge("finalized", "good", "final") : ui.badge("pending", "live", "not final");

export const isFinal = (item, chainHead) =>
  item.finalized || (chainHead.finalized !== null && Number(item.number ?? item.block) <= chainHead.finalized.number);

export const blockTime = (block, options) =>
  Number(block.number) ? ui.time(block.time, options) : h("span", { class: "dim" }, "genesis");

/** When a task was submitted, as far as the node knows. */
export function submissionTime({ submitted, indexedFrom }) {
  if (submitted) return ui.time(submitted.time);
  return Number(indexedFrom) ? coverage.before(indexedFrom) : null;
}

export const blockColumns = (chainHead) => [
  { head: "Block", cell: (block) => ui.block(block.number) },
  { head: "Age", cell: (block) => blockTime(block) },
  { head: "Hash", hide: true, cell: (block) => ui.hash(block.hash, { to: ui.href("block", block.hash) }) },
  { head: "Author", cell: (block) => ui.account(block.author) },
  {
    head: "Extrinsics",
    num: true,
    cell: (block) => [
      ui.number(block.extrinsics),
      block.failed ? h("span", { class: "bad-text" }, ` ${block.failed} failed`) : null,
    ],
  },
  {
    head: "Events",
    num: true,
    hide: true,
    cell: (block) => (block.events === null ? h("span", { class: "dim" }, "unknown") : ui.number(block.events)),
  },
  { head: "Finality", hide: true, cell: (block) => finalityBadge({ finalized: isFinal(block, chainHead) }) },
];

export const callName = (extrinsic) =>
  h(
    "span",
    { class: "call" },
    h("span", { class: "dim" }, `${format.words(extrinsic.pallet)} · `),
    format.words(extrinsic.call),
  );

export const outcomeBadge = (extrinsic) =>
  extrinsic.ok
    ? ui.badge("ok", "good", "ok")
    : ui.badge("failed", "bad", extrinsic.error ? format.words(extrinsic.error.code) : "failed");

/** Merge items of the same name into the newest one's row, as its `folded`. Items named null are not merged. */
export function groupRows(items, nameOf) {
  const [rows, known] = [[], new Map()];
  for (const item of items) {
    const name = nameOf(item);
    if (name !== null && known.has(name)) known.get(name).folded.push(item);
    else {
      const row = name === null ? item : { ...item, folded: [] };
      if (name !== null) known.set(name, row);
      rows.push(row);
    }
  }
  return rows;
}

/** The key that groups one solver's heartbeats for one task; null for other calls. */
export const heartbeatKey = (extrinsic) =>
  extrinsic.pallet === "tasks" && extrinsic.call === "heartbeat"
    ? `${extrinsic.signer} ${extrinsic.arguments?.task}`
    : null;

/** The number of items in a grouped row: "× 12". */
export const repeatCount = (row) =>
  row.folded?.length ? h("span", { class: "num dim" }, ` × ${format.grouped(row.folded.length + 1)}`) : null;

const feesOf = (row) => [row, ...(row.folded ?? [])].reduce((sum, item) => sum + BigInt(item.fee ?? 0), 0n);

const hashColumn = { head: "Extrinsic", hide: true, cell: (extrinsic) => ui.extrinsic(extrinsic.hash) };

/** What a call is about, for one line: its task or placement, then whom, how much and why. */
function callSummary(fields, pallet) {
  const task = fields.task ? ui.task(fields.task) : null;
  const placed = fields.placement ? ui.hash(fields.placement, { to: ui.href("placement", fields.placement) }) : null;
  const rest = summarizeFields(fields, pallet);
  return [task ?? placed, (task ?? placed) && rest.length ? " · " : null, rest];
}

export const extrinsicColumns = [
  {
    head: "Call",
    cell: (extrinsic) => [
      h("a", { href: ui.extrinsicHref(extrinsic) }, callName(extrinsic)),
      repeatCount(extrinsic),
      h(
        "span",
        { class: "call-gist" },
        typeof extrinsic.arguments === "object" ? callSummary(extrinsic.arguments, extrinsic.pallet) : null,
      ),
    ],
  },
  {
    head: "Signer",
    cell: (extrinsic) =>
      extrinsic.signer ? ui.account(extrinsic.proxyFor ?? extrinsic.signer) : h("span", { class: "dim" }, "inherent"),
  },
  { head: "Result", cell: outcomeBadge },
  { head: "Fee", num: true, hide: true, cell: (extrinsic) => ui.roundedAmount(feesOf(extrinsic)) },
  { head: "Block", num: true, hide: true, cell: (extrinsic) => ui.block(extrinsic.block) },
  hashColumn,
  { head: "Age", cell: (extrinsic) => ui.time(extrinsic.time) },
];

export const progressOf = (task) => (Number(task.steps) ? Math.min(1, Number(task.step) / Number(task.steps)) : 0);

const RUNNING = new Set(["training", "assigned", "accepted"]);

export function progressBar(task) {
  const done = RUNNING.has(task.status) || Number(task.step) > 0 ? progressOf(task) : 0;
  return h(
    "span",
    { class: "progress", title: `step ${format.grouped(task.step)} of ${format.grouped(task.steps)}` },
    h(
      "span",
      { class: "meter", "aria-hidden": "true" },
      h("span", { class: RUNNING.has(task.status) ? "running" : "", style: { width: `${100 * done}%` } }),
    ),
    h(
      "span",
      { class: "num" },
      format.grouped(task.step),
      h("span", { class: "dim" }, ` / ${format.grouped(task.steps)}`),
    ),
  );
}

export const isOver = ({ status }) => status === "settled" || ENDED_WITHOUT_RESULT.has(status);

/** What a task has cost its submitter so far, with the fees that the node knows; null if it lacks the payments. */
export const totalCost = ({ cost, fees }) => (cost === null ? null : BigInt(cost) + BigInt(fees ?? 0));

/** What a task has cost. Until it ends, the most that its escrow can pay, since further fees have no bound. */
function costCell(task) {
  if (task.cost === null) return ui.roundedAmount(null);
  const plusFees = h("span", { class: "dim" }, " + fees");
  if (isOver(task)) return [ui.roundedAmount(totalCost(task)), task.fees === null ? plusFees : null];
  const limit = BigInt(task.cost) + BigInt(task.escrow);
  return [h("span", { class: "num" }, h("span", { class: "dim" }, "≤ "), ui.roundedAmount(limit, "up")), plusFees];
}

/** An evaluation's heartbeats have the loss of single batches, which is not its score. */
const resultCell = (task) =>
  isEvaluation(task) ? scoreCell(task) : h("span", { class: "num" }, format.float(task.loss));

export const taskBadge = (task) =>
  isEvaluation(task) && task.status === "training"
    ? ui.enumBadge({ evaluating: TASK_STATUS.training }, "evaluating")
    : ui.enumBadge(TASK_STATUS, task.status);

export const taskColumns = [
  {
    head: "Task",
    cell: (task) => [
      task.name ? [h("a", { href: ui.href("task", task.task) }, ui.taskName(task.name)), " "] : null,
      ui.task(task.task),
      isEvaluation(task) ? h("span", { class: "dim" }, " evaluation") : null,
    ],
  },
  { head: "Status", cell: taskBadge },
  { head: "Steps", cell: progressBar },
  { head: "Loss or score", num: true, hide: true, cell: resultCell },
  { head: "Solver", hide: true, cell: (task) => ui.account(task.solver) },
  { head: "Submitter", hide: true, cell: (task) => ui.account(task.submitter) },
  { head: "Cost", num: true, cell: costCell },
  { head: "Submitted", hide: true, cell: (task) => submissionTime(task) ?? "–" },
];

export const disputeBadge = (dispute) => ui.enumBadge(DISPUTE_STATUS, dispute.status);

export const disputeColumns = [
  { head: "Dispute", cell: (dispute) => ui.dispute(dispute.dispute) },
  { head: "Outcome", cell: disputeBadge },
  { head: "Challenger", hide: true, cell: (dispute) => ui.account(dispute.challenger) },
  { head: "Defender", cell: (dispute) => ui.account(dispute.defender) },
  { head: "Task", hide: true, cell: (dispute) => ui.task(dispute.task) },
  { head: "Segment", num: true, hide: true, cell: (dispute) => ui.number(dispute.segment) },
  { head: "Moves", num: true, cell: (dispute) => ui.number(dispute.moves) },
  { head: "Opened", hide: true, cell: (dispute) => ui.time(dispute.opened?.time) },
];

/** Links that choose one of several views of a list. */
export const filters = (label, path, chosen, options) =>
  h(
    "nav",
    { class: "filters", "aria-label": label },
    options.map(([name, text, number]) =>
      h(
        "a",
        { href: ui.href(...(name ? [path, name] : [path])), "aria-current": (chosen ?? "") === name ? "true" : null },
        text,
        number === undefined || number === null ? null : h("span", { class: "num dim" }, ` ${format.grouped(number)}`),
      ),
    ),
  );
