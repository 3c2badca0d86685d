// A task's money: the parts of its submitter's cost, and what its workers' slashed stakes paid.

import { h } from "../lib/dom.js";
import * as ui from "./common.js";
import { isOver, totalCost } from "./tables.js";
import { TREASURY } from "../lib/known_accounts.js";

/** The roles that only the escrow pays, and those that only slashed stakes pay. Both pay `jackpot` and `refund`. */
const FROM_ESCROW = ["solver", "verifier", "storage", "treasury", "listing"];
const FROM_BOTH = ["jackpot", "refund"];

const total = (rows) => rows.reduce((sum, row) => sum + BigInt(row.amount), 0n);

const paymentsFor = (task, ...roles) => task.payments.filter((payment) => roles.includes(payment.role));

/** Whether the escrow made a payment. It also pays the audits of a void proof whose solver had no stake left. */
function isFromEscrow({ payments, proof }, payment) {
  if (payment.role !== "audit_repaid" || !proof?.unstaked || proof.phase !== "void")
    return FROM_ESCROW.includes(payment.role);
  const repaid = proof.audits.filter((audit) => audit.status !== "replaced" && audit.segments.length);
  return repaid.some(
    ({ verifier }) =>
      payment === payments.findLast(({ role, account }) => role === payment.role && account === verifier),
  );
}

const escrowPayments = (task) => task.payments.filter((payment) => isFromEscrow(task, payment));

/** The rest of the escrow is refunded last, when the task ends. Earlier refunds come from slashed stakes. */
function escrowRefund(task) {
  if (!isOver(task)) return 0n;
  const settlement = task.payments.findIndex((payment) => payment.role === "solver");
  const refund = task.payments.slice(settlement + 1).findLast((payment) => payment.role === "refund");
  return BigInt(refund?.amount ?? 0);
}

/** What slashed stakes repaid to the submitter. */
const compensation = (task) => total(paymentsFor(task, "refund")) - escrowRefund(task);

/** The escrow's payment into the pot is what its other payments leave of the cost. */
const escrowToPot = (task) => BigInt(task.cost) + compensation(task) - total(escrowPayments(task));

const potRow = (task, amount) => ({ ...paymentsFor(task, "jackpot")[0], role: "jackpot", amount });

const paymentRow = ({ account, role, amount }) => ({ account, reason: ui.paymentRole(role), amount: BigInt(amount) });

/** The rows that add up to `totalCost`. */
function costRows(task) {
  const payments = [...escrowPayments(task), potRow(task, escrowToPot(task))];
  return [
    ...payments.map(paymentRow),
    { account: null, reason: "transaction and storage fees", amount: BigInt(task.fees ?? 0) },
    { account: task.submitter, reason: "repaid from slashes", amount: -compensation(task) },
  ];
}

/** Slashes, and what they paid. The submitter's part is among the `costRows`. */
function slashRows(task) {
  const slashes = task.slashes.map(({ account, role, amount }) => ({
    account,
    reason: ["slashed as ", ui.role(role)],
    amount: -BigInt(amount),
    isSlash: true,
  }));
  const rewards = task.payments.filter((payment) => !isFromEscrow(task, payment) && !FROM_BOTH.includes(payment.role));
  if (task.cost === null) return [...slashes, ...rewards.map(paymentRow)];
  const toPot = total(paymentsFor(task, "jackpot")) - escrowToPot(task);
  const toTreasury = total(task.slashes) - total(rewards) - toPot - compensation(task);
  const rest = [potRow(task, toPot), { account: TREASURY, role: "treasury", amount: toTreasury }];
  return [...slashes, ...[...rewards, ...rest.filter((row) => row.amount > 0n)].map(paymentRow)];
}

const columns = [
  { head: "Account", cell: (row) => ui.account(row.account, { copy: true }) },
  { head: "For", cell: (row) => row.reason },
  { head: "Amount", num: true, cell: (row) => h("span", { class: row.isSlash && "bad-text" }, ui.amount(row.amount)) },
];

const moneyTable = (caption, rows, empty) =>
  ui.table(
    caption,
    columns,
    rows.filter((row) => row.amount !== 0n),
    { empty },
  );

/** The escrow and the cost, for the metrics at the top of a task's page. */
export function costMetrics(task) {
  const refund = task.cost === null ? null : [ui.roundedAmount(escrowRefund(task)), " refunded"];
  const escrow = isOver(task)
    ? ["Escrow", ui.roundedAmount(task.estimate.escrow), refund]
    : ["Escrow", ui.amount(task.escrow), "held; the unused part is refunded"];
  if (task.cost === null) return [escrow];
  const note = task.fees === null ? "without fees" : isOver(task) ? "in total, with fees" : "so far, with fees";
  return [escrow, ["Cost", ui.roundedAmount(totalCost(task)), note]];
}

export function costPanel(task) {
  if (task.cost === null)
    return ui.section("Cost", null, h("p", { class: "empty" }, "Unknown: this node lacks the task's blocks."));
  const unknownFees =
    "The submitter also paid transaction fees, and perhaps storage fees. This node's index lacks them.";
  return ui.section(
    "Cost",
    isOver(task) ? "what its submitter paid" : "so far",
    moneyTable("Parts of the cost", costRows(task), "No payments yet."),
    task.fees === null ? h("p", { class: "dim" }, unknownFees) : null,
  );
}

export function slashPanel(task) {
  if (!task.slashes.length) return null;
  return ui.section("Slashes", "and who received them", moneyTable("Slashes", slashRows(task)));
}
