// The list of solvers and verifiers, and the page of one worker with its jobs and earnings.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { filters, notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { nameOf } from "../lib/known_accounts.js";
import { placementColumns } from "../components/placement.js";
import { lastSeenColumns, presenceBadge, presenceOf } from "../components/presence.js";
import { roleEarnings, workerFacts } from "./account.js";
import { isLoopback } from "../lib/signer.js";
import { ROLE } from "../lib/labels.js";
import * as coverage from "../components/coverage.js";

const columns = (workers) => [
  {
    head: "Worker",
    cell: (worker) => h("a", { href: ui.href("worker", worker.account) }, ui.account(worker.account, { link: false })),
  },
  { head: "Role", cell: (worker) => ui.role(worker.role) },
  { head: "Status", cell: presenceBadge },
  ...lastSeenColumns(workers),
  { head: "Price", num: true, cell: (worker) => ui.number(worker.price) },
  { head: "Bond", num: true, cell: (worker) => ui.amount(worker.bond) },
  { head: "Locked", num: true, hide: true, cell: (worker) => ui.amount(worker.locked) },
  {
    head: "Jobs",
    num: true,
    cell: (worker) =>
      worker.capacity || worker.jobs.length
        ? h(
            "span",
            { class: "num" },
            worker.jobs.length,
            h("span", { class: "dim" }, ` / ${format.grouped(worker.capacity)}`),
          )
        : h("span", { class: "dim" }, "–"),
  },
  { head: "Completed", num: true, hide: true, cell: (worker) => ui.number(worker.completed) },
  {
    head: "Faults",
    num: true,
    hide: true,
    cell: (worker) =>
      Number(worker.faults)
        ? h("span", { class: "bad-text num" }, format.grouped(worker.faults))
        : ui.number(worker.faults),
  },
  { head: "Slashed", num: true, hide: true, cell: (worker) => ui.roundedAmount(worker.slashed) },
  { head: "Earned", num: true, cell: roleEarnings },
];

const key = (worker) => worker.account + worker.role;

export const workersPage = {
  name: "workers",
  title: () => "Workers",
  notFound: (id) => notFound("Role", id, "Workers are solvers or verifiers."),
  load: (context, role) =>
    feedOf(context, "workers", (cursor) => context.call("workers_list", { role, limit: 50, cursor }), key).refresh(),
  watch: (context) => context.onBlock((summary) => (summary === null || summary.extrinsics > 0) && context.reload()),
  view: (feed, context, role) => [
    ui.heading("Market", "Workers"),
    filters("Roles", "workers", role, [["", "all"], ...Object.entries(ROLE)]),
    ui.section(
      "By bond",
      "prices in nano-SOLV per gas (1 gas is 1000 scalar operations)",
      ui.table("Workers", columns(feed.items), feed.items, {
        key,
        empty: coverage.emptyText("No workers are registered. Run `solvent worker solver` to register one."),
      }),
      feed.button(context),
    ),
  ],
};

function earningRole({ role, kind, feeFor }) {
  if (feeFor) return ui.role(feeFor, "A fee, not a penalty.");
  return kind === "slashed" ? ui.role(role) : ui.paymentRole(role);
}

const earningColumns = [
  { head: "When", cell: (earning) => ui.time(earning.time) },
  { head: "Block", num: true, cell: (earning) => ui.block(earning.block) },
  { head: "Task", cell: (earning) => ui.task(earning.task) },
  { head: "Role", cell: earningRole },
  {
    head: "Amount",
    num: true,
    cell: (earning) =>
      earning.kind === "slashed"
        ? h("span", { class: "bad-text" }, "−", ui.amount(earning.amount))
        : ui.amount(earning.amount, { sign: true }),
  },
];

async function load(context, id) {
  const earnings = feedOf(
    context,
    "earnings",
    (cursor) => context.callIndexed("workers_earnings", { account: id, limit: 25, cursor }),
    (earning) => `${earning.block}${earning.task}${earning.role}${earning.amount}${earning.kind}`,
  );
  const receipts = feedOf(
    context,
    "receipts",
    (cursor) => context.callIndexed("blobs_receipts", { account: id, limit: 25, cursor }),
    (receipt) => `${receipt.placement.placement}${receipt.signed.block}`,
  );
  const [found, standing, holder] = await Promise.all([
    context.call("workers_get", [id]),
    context.call("workers_standing", [id]),
    context.call("blobs_holder", [id]),
    earnings.refresh(),
    receipts.refresh(),
  ]);
  return found ? { ...found, standing, holder, earnings, receipts } : null;
}

/** The earnings of a period, after fees and slashes. */
const netEarnings = ({ earned, slashed, fees }) => BigInt(earned) - BigInt(slashed) - BigInt(fees);

/** Render a message from the node, with text in backticks as code. */
const withCode = (text) =>
  format
    .sanitize(text, 300)
    .split("`")
    .map((part, index) => (index % 2 ? h("code", { class: "mono wrap" }, part) : part));

const skippedTaskColumns = [
  { head: "Tasks", num: true, cell: (row) => ui.number(row.tasks) },
  { head: "Reason not assigned", wide: true, cell: (row) => withCode(row.reason) },
];

function eligibilityText(obstacle, presence) {
  if (obstacle) return [ui.badge("waits", "bad", "not eligible"), " ", withCode(obstacle)];
  if (presence === "absent")
    return [ui.badge("waits", "bad", "probably offline"), " The renewal of its lease is overdue."];
  if (presence === "unknown")
    return [ui.badge("stands", "plain", "eligible if it is running"), " This chain cannot tell whether it is."];
  return ui.badge("stands", "good", "eligible for tasks");
}

/** Whether a worker is eligible, and why recent tasks skipped it. A new role may have no standing yet. */
function eligibility(standing, presence) {
  if (!standing) return null;
  return [
    h("p", {}, eligibilityText(standing.obstacle, presence)),
    standing.maxStake ? h("p", {}, "Stakes at most ", ui.amount(standing.maxStake), " per job.") : null,
    standing.privateTasks === false ? h("p", {}, "Does not accept private tasks.") : null,
    standing.obstacle || !standing.passedBy.length
      ? null
      : ui.table("Why recent tasks were not assigned to this worker", skippedTaskColumns, standing.passedBy),
  ];
}

const earningsMetrics = ({ today, week, free }) =>
  ui.metrics([
    ["Free", ui.amount(free), "for bonds and fees"],
    today && ["Net earnings today", ui.roundedAmount(netEarnings(today)), "after fees and slashes, since midnight UTC"],
    week && ["Net earnings, 7 days", ui.roundedAmount(netEarnings(week)), "today and the previous six days"],
  ]);

/** A worker's unbonding funds, and how to leave the market. */
const leavingPanel = ({ account, leaving }) =>
  ui.section(
    "Leaving",
    isLoopback() ? h("a", { href: ui.href("send", "leave") }, "leave with your key") : null,
    ui.table(
      "Unbonding funds",
      [
        { head: "Role", cell: (chunk) => ui.role(chunk.role) },
        { head: "Amount", num: true, cell: (chunk) => ui.amount(chunk.amount) },
        {
          head: "Withdrawable",
          cell: (chunk) =>
            chunk.free <= Date.now() ? "now" : h("span", { class: "num" }, format.localTime(chunk.free).slice(0, 16)),
        },
      ],
      leaving,
      { empty: "No funds are unbonding." },
    ),
    h(
      "p",
      { class: "dim" },
      "This command stops new jobs, unbonds, and prints the remaining steps. Run it again later to finish: ",
      h("code", { class: "mono wrap" }, `solvent worker leave --from ${account}`),
    ),
  );

const holderPanel = (holder) =>
  ui.section(
    "As a holder",
    holder.leaving
      ? "leaving once its last placement ends"
      : h("span", {}, "since block ", ui.block(holder.since.block)),
    ui.facts(
      [
        ["bond", ui.amount(holder.bond)],
        ["locked", ui.amount(holder.locked)],
        ["seats", ui.number(holder.seats)],
        ["faults", ui.number(holder.faults)],
        ["slashed", ui.roundedAmount(holder.slashed)],
      ],
      "columns",
    ),
  );

const receiptColumns = [
  { head: "Signed", cell: (receipt) => ui.time(receipt.signed.time) },
  ...placementColumns
    .filter((column) => ["Contents", "Task", "Status", "Size"].includes(column.head))
    .map((column) => ({ ...column, cell: (receipt) => column.cell(receipt.placement) })),
  {
    head: "Fee",
    num: true,
    cell: (receipt) =>
      Number(receipt.placement.pay) ? ui.roundedAmount(receipt.placement.pay) : h("span", { class: "dim" }, "–"),
  },
];

const jobs = (worker) =>
  worker.jobs.length
    ? h(
        "p",
        { class: "jobs" },
        h("span", { class: "dim" }, "working on "),
        worker.jobs.map((job, index) => [index ? ", " : "", ui.task(job)]),
      )
    : null;

function view(worker, context) {
  return [
    ui.heading("Worker", nameOf(worker.account) ?? format.shortAccount(worker.account)),
    ui.facts([["address", ui.account(worker.account, { copy: true, full: true })]]),
    earningsMetrics(worker.standing),
    coverage.missingNote("earnings and fees", worker.standing.indexedFrom),
    worker.roles.length || worker.holder
      ? null
      : ui.notice(
          "plain",
          "This account is not a registered worker",
          h(
            "p",
            {},
            "It is not a solver, verifier or holder. Whistleblowers need not register; their earnings are listed below.",
          ),
        ),
    worker.roles.map((registration) =>
      ui.section(
        `As a ${format.words(registration.role)}`,
        registration.since
          ? h("span", {}, "since block ", ui.block(registration.since.block ?? registration.since))
          : null,
        eligibility(
          worker.standing.roles.find(({ role }) => role === registration.role),
          presenceOf(registration),
        ),
        workerFacts(registration, "columns"),
        jobs(registration),
      ),
    ),
    worker.holder ? holderPanel(worker.holder) : null,
    worker.receipts.items.length
      ? ui.section(
          "Receipts",
          "for the blobs that it stores",
          ui.table("Receipts", receiptColumns, worker.receipts.items, {
            key: (item) => `${item.placement.placement}${item.signed.block}`,
          }),
          worker.receipts.button(context),
        )
      : worker.holder && coverage.missingNote("receipts", worker.receipts.indexedFrom),
    worker.roles.length ? leavingPanel(worker.standing) : null,
    ui.section(
      "Earnings",
      "newest first",
      worker.earnings.isMissing
        ? ui.noIndex("The list of earnings")
        : ui.table("Earnings", earningColumns, worker.earnings.items, {
            empty: coverage.emptyText("No earnings or slashes yet.", worker.earnings.indexedFrom),
          }),
      worker.earnings.button(context),
    ),
  ]
    .flat()
    .filter(Boolean);
}

export const workerPage = {
  name: "worker",
  title: (worker) => `Worker ${nameOf(worker.account) ?? format.shortAccount(worker.account)}`,
  notFound: (id) => notFound("Worker", id),
  load,
  watch: (context) => context.onBlock((summary) => (summary === null || summary.extrinsics > 0) && context.reload()),
  view,
};
