// The cost of a task: who was paid how much from the escrow, and what was refunded.

import { h } from "./dom.js";
import * as p from "./parts.js";

/** Role -> whom the escrow went to; what else is paid comes from those who lost a stake. */
const FROM_ESCROW = {
  solver: "the solver",
  verifier: "the verifiers",
  treasury: "the treasury",
  jackpot: "the jackpot pot",
  listing: "the treasury, as the listing fee of an unfinished task",
};

const total = (payments) => payments.reduce((sum, one) => sum + BigInt(one.amount), 0n);

const refunds = (task) => total(task.payments.filter((one) => one.role === "refund"));

/** What has left the escrow, less what came back, also out of stakes that others lost. */
export const spent = (task) => BigInt(task.estimate.escrow) - BigInt(task.escrow) - refunds(task);

function shares(task) {
  return Object.entries(FROM_ESCROW).flatMap(([role, whom]) => {
    const paid = task.payments.filter((one) => one.role === role);
    return paid.length ? [h("li", { key: role }, p.amount(total(paid)), " to ", whom)] : [];
  });
}

export function costPanel(task, isOver) {
  const back = refunds(task);
  const most = p.amount(task.estimate.escrow, { rounding: isOver ? "nearest" : "up" });
  const summary = isOver
    ? [
        "This task cost its submitter ",
        h("strong", {}, p.amount(spent(task))),
        [". Of ", most, " in escrow, ", p.amount(back), " was refunded."],
      ]
    : ["This task costs its submitter at most ", most, ", which is in escrow. The unused part is refunded."];
  return p.section("Cost", null, h("p", {}, summary), h("ul", { class: "shares" }, shares(task)));
}
