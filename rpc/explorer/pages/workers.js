// The list of solvers and verifiers, and the page of one worker with its jobs and earnings.

import { h, p, f, filters, unknown as missing } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { nameOf } from "../lib/known_accounts.js";
import { placementColumns } from "../components/placement.js";
import { workerFacts } from "./account.js";
import { isOwnMachine } from "../lib/signer.js";
import { ROLE } from "../lib/labels.js";

const columns = [
  {
    head: "Worker",
    cell: (one) => h("a", { href: p.href("worker", one.account) }, p.account(one.account, { link: false })),
  },
  { head: "Role", cell: (one) => p.role(one.role) },
  { head: "Price", num: true, cell: (one) => p.number(one.price) },
  { head: "Bond", num: true, cell: (one) => p.amount(one.bond) },
  { head: "Locked", num: true, hide: true, cell: (one) => p.amount(one.locked) },
  {
    head: "Jobs",
    num: true,
    cell: (one) =>
      one.capacity || one.jobs.length
        ? h("span", { class: "num" }, one.jobs.length, h("span", { class: "dim" }, ` / ${f.grouped(one.capacity)}`))
        : h("span", { class: "dim" }, "paused"),
  },
  { head: "Completed", num: true, hide: true, cell: (one) => p.number(one.completed) },
  {
    head: "Faults",
    num: true,
    hide: true,
    cell: (one) =>
      Number(one.faults) ? h("span", { class: "bad-text num" }, f.grouped(one.faults)) : p.number(one.faults),
  },
  { head: "Slashed", num: true, hide: true, cell: (one) => p.rounded(one.slashed) },
  { head: "Earned", num: true, cell: (one) => p.rounded(one.earned) },
];

const key = (one) => one.account + one.role;

export const workers = {
  name: "workers",
  title: () => "Workers",
  unknown: (id) => missing("Role", id, "Workers are solvers or verifiers."),
  load: (visit, role) =>
    feedOf(visit, "workers", (cursor) => visit.call("workers_list", { role, limit: 50, cursor }), key).refresh(),
  watch: (visit) => visit.onBlock((summary) => (summary === null || summary.extrinsics > 0) && visit.reload()),
  view: (feed, visit, role) => [
    p.heading("Market", "Workers"),
    filters("Roles", "workers", role, [["", "all"], ...Object.entries(ROLE)]),
    p.section(
      "By bond",
      "prices in nano-SOLV per gas (1 gas is 1000 scalar operations)",
      p.table("Workers", columns, feed.items, {
        key,
        empty: "No workers are registered. Run `solvent worker solver` to register one.",
      }),
      feed.button(visit),
    ),
  ],
};

function earningRole({ role, kind, feeFor }) {
  if (feeFor) return p.role(feeFor, "A fee, not a penalty.");
  return kind === "slashed" ? p.role(role) : p.paidAs(role);
}

const earningColumns = [
  { head: "When", cell: (one) => p.time(one.time) },
  { head: "Block", num: true, cell: (one) => p.block(one.block) },
  { head: "Task", cell: (one) => p.task(one.task) },
  { head: "Role", cell: earningRole },
  {
    head: "Amount",
    num: true,
    cell: (one) =>
      one.kind === "slashed"
        ? h("span", { class: "bad-text" }, "−", p.amount(one.amount))
        : p.amount(one.amount, { sign: true }),
  },
];

async function load(visit, id) {
  const earnings = feedOf(
    visit,
    "earnings",
    (cursor) => visit.indexed("workers_earnings", { account: id, limit: 25, cursor }),
    (one) => `${one.block}${one.task}${one.role}${one.amount}${one.kind}`,
  );
  const receipts = feedOf(
    visit,
    "receipts",
    (cursor) => visit.indexed("blobs_receipts", { account: id, limit: 25, cursor }),
    (one) => `${one.placement.placement}${one.signed.block}`,
  );
  const [found, standing, holder] = await Promise.all([
    visit.call("workers_get", [id]),
    visit.call("workers_standing", [id]),
    visit.call("blobs_holder", [id]),
    earnings.refresh(),
    receipts.refresh(),
  ]);
  return found ? { ...found, standing, holder, earnings, receipts } : null;
}

/** What was kept of a day or a week, after fees and slashes. */
const kept = ({ earned, slashed, fees }) => BigInt(earned) - BigInt(slashed) - BigInt(fees);

/** A sentence of the node's, in which commands stand between backticks. */
const withCode = (text) =>
  f
    .clean(text, 300)
    .split("`")
    .map((part, place) => (place % 2 ? h("code", { class: "mono wrap" }, part) : part));

const passedColumns = [
  { head: "Tasks", num: true, cell: (one) => p.number(one.tasks) },
  { head: "Reason not assigned", wide: true, cell: (one) => withCode(one.reason) },
];

/** Whether a role can be drawn for work, and why it has not got the latest tasks; it may be new this very moment. */
function standingOf(one) {
  if (!one) return null;
  const badge = one.obstacle ? p.badge("waits", "bad", "not eligible") : p.badge("stands", "good", "eligible for tasks");
  return [
    h("p", {}, badge, one.obstacle ? [" ", withCode(one.obstacle)] : null),
    one.maxStake ? h("p", {}, "Stakes at most ", p.amount(one.maxStake), " per job.") : null,
    one.privateTasks === false ? h("p", {}, "Does not accept private tasks.") : null,
    one.obstacle || !one.passedBy.length ? null : p.table("Why recent tasks were not assigned to this worker", passedColumns, one.passedBy),
  ];
}

const keptPart = ({ today, week, free }) =>
  p.figures([
    ["Free", p.amount(free), "for bonds and fees"],
    today && ["Net earnings today", p.rounded(kept(today)), "after fees and slashes, since midnight UTC"],
    week && ["Net earnings, 7 days", p.rounded(kept(week)), "today and the previous six days"],
  ]);

/** How to get out, with the money. */
const leavingPart = ({ account, leaving }) =>
  p.section(
    "Leaving",
    isOwnMachine() ? h("a", { href: p.href("send", "leave") }, "leave with your key") : null,
    p.table(
      "Unbonding funds",
      [
        { head: "Role", cell: (one) => p.role(one.role) },
        { head: "Amount", num: true, cell: (one) => p.amount(one.amount) },
        {
          head: "Withdrawable",
          cell: (one) => (one.free <= Date.now() ? "now" : h("span", { class: "num" }, f.absolute(one.free).slice(0, 16))),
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

const holderPart = (one) =>
  p.section(
    "As a holder",
    one.leaving ? "leaving once its last placement ends" : h("span", {}, "since block ", p.block(one.since.block)),
    p.facts(
      [
        ["bond", p.amount(one.bond)],
        ["locked", p.amount(one.locked)],
        ["seats", p.number(one.seats)],
        ["faults", p.number(one.faults)],
        ["slashed", p.rounded(one.slashed)],
      ],
      "columns",
    ),
  );

const receiptColumns = [
  { head: "Signed", cell: (one) => p.time(one.signed.time) },
  ...placementColumns
    .filter((column) => ["Contents", "Task", "Status", "Size"].includes(column.head))
    .map((column) => ({ ...column, cell: (one) => column.cell(one.placement) })),
  {
    head: "Fee",
    num: true,
    cell: (one) => (one.placement.pay ? p.rounded(one.placement.pay) : h("span", { class: "dim" }, "–")),
  },
];

const jobs = (one) =>
  one.jobs.length
    ? h(
        "p",
        { class: "jobs" },
        h("span", { class: "dim" }, "working on "),
        one.jobs.map((job, place) => [place ? ", " : "", p.task(job)]),
      )
    : null;

function view(one, visit) {
  return [
    p.heading("Worker", nameOf(one.account) ?? f.shortAccount(one.account)),
    p.facts([["address", p.account(one.account, { copy: true, full: true })]]),
    keptPart(one.standing),
    one.roles.length || one.holder
      ? null
      : p.notice(
          "plain",
          "This account is not a registered worker",
          h(
            "p",
            {},
            "It is not a solver, verifier or holder. Whistleblowers need not register; their earnings are listed below.",
          ),
        ),
    one.roles.map((part) =>
      p.section(
        `As a ${f.words(part.role)}`,
        part.since ? h("span", {}, "since block ", p.block(part.since.block ?? part.since)) : null,
        standingOf(one.standing.roles.find(({ role }) => role === part.role)),
        workerFacts(part, "columns"),
        jobs(part),
      ),
    ),
    one.holder ? holderPart(one.holder) : null,
    one.receipts.items.length
      ? p.section(
          "Receipts",
          "for the blobs that it stores",
          p.table("Receipts", receiptColumns, one.receipts.items, {
            key: (item) => `${item.placement.placement}${item.signed.block}`,
          }),
          one.receipts.button(visit),
        )
      : null,
    one.roles.length ? leavingPart(one.standing) : null,
    p.section(
      "Earnings",
      "newest first",
      one.earnings.isMissing
        ? p.noIndex("The list of earnings")
        : p.table("Earnings", earningColumns, one.earnings.items, { empty: "No earnings or slashes yet." }),
      one.earnings.button(visit),
    ),
  ]
    .flat()
    .filter(Boolean);
}

export const worker = {
  name: "worker",
  title: (one) => `Worker ${nameOf(one.account) ?? f.shortAccount(one.account)}`,
  unknown: (id) => missing("Worker", id),
  load,
  watch: (visit) => visit.onBlock((summary) => (summary === null || summary.extrinsics > 0) && visit.reload()),
  view,
};
