// The cost of a task: who was paid how much from the escrow, and what was refunded.

import { h } from "../lib/dom.js";
import * as p from "./common.js";

/** Roles that only the escrow pays -> who receives that. */
const PAYEES = {
  solver: "the solver",
  verifier: "the verifiers",
  treasury: "the treasury",
  listing: "the treasury, as the listing fee of an unfinished task",
};

const total = (payments) => payments.reduce((sum, payment) => sum + BigInt(payment.amount), 0n);

const paidAs = (task, role) => total(task.payments.filter((payment) => payment.role === role));

/** The rest of the escrow is refunded last, when the task ends. Earlier refunds come from slashed stakes. */
function escrowRefund({ payments }, isOver) {
  if (!isOver) return 0n;
  const settlement = payments.findIndex((payment) => payment.role === "solver");
  const refund = payments.slice(settlement + 1).findLast((payment) => payment.role === "refund");
  return BigInt(refund?.amount ?? 0);
}

/** The parts of the cost, which add up to it. */
function parts(task, refund) {
  const shares = Object.entries(PAYEES).map(([role, payee]) => [paidAs(task, role), `to ${payee}`]);
  const compensation = paidAs(task, "refund") - refund;
  // Slashed stakes pay the pot under the same role as the escrow does, so the escrow's part is what remains.
  const pot = shares.reduce((left, [units]) => left - units, BigInt(task.cost) + compensation);
  shares.push([pot, "to the jackpot pot"], [-compensation, "repaid to the submitter from slashed stakes"]);
  return shares
    .filter(([units]) => units !== 0n)
    .map(([units, text]) => h("li", { key: text }, p.amount(units), " ", text));
}

export function costPanel(task, isOver) {
  if (task.cost === null)
    return p.section("Cost", null, h("p", { class: "empty" }, "Unknown: this node lacks the task's blocks."));
  const refund = escrowRefund(task, isOver);
  const escrow = p.amount(task.estimate.escrow);
  const summary = isOver
    ? [
        "This task cost its submitter ",
        h("strong", {}, p.amount(task.cost)),
        [", without transaction and storage fees. Of ", escrow, " in escrow, ", p.amount(refund), " was refunded."],
      ]
    : [
        "This task costs its submitter at most ",
        escrow,
        ", without transaction and storage fees. That is in escrow, and the unused part is refunded.",
      ];
  return p.section("Cost", null, h("p", {}, summary), h("ul", { class: "shares" }, parts(task, refund)));
}
