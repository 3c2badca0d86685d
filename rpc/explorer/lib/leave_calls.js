// The calls with which a worker leaves the market, in the order in which `solvent worker leave` makes them.

import * as format from "../lib/format.js";
import * as ui from "../components/common.js";

/** The call that comes next in a role: {call, words}, or null where there is nothing to do but wait. */
export function nextLeaveCall({ role, bond, price, capacity, jobs }, leaving) {
  const free = leaving.filter((chunk) => chunk.role === role && chunk.free <= Date.now());
  if (free.length) {
    const amount = free.reduce((sum, chunk) => sum + BigInt(chunk.amount), 0n);
    return { call: ["workers.withdraw", { role }], words: ["withdraw ", ui.amount(amount)] };
  }
  if (!BigInt(bond)) return null;
  if (capacity) {
    return { call: ["workers.set_ask", { role, price: BigInt(price), capacity: 0 }], words: "stop accepting tasks" };
  }
  if (jobs.length) return null;
  return { call: ["workers.unbond", { role, amount: BigInt(bond) }], words: ["unbond ", ui.amount(bond)] };
}

/** What remains until an account has left a role, as lines for people. */
export function remainingLeaveSteps(worker, leaving) {
  const next = nextLeaveCall(worker, leaving);
  const count = worker.jobs.length;
  const tasks = count === 1 ? "a task" : `${format.grouped(count)} tasks`;
  const day = (chunk) => format.localTime(chunk.free).slice(0, 16);
  return [
    next ? [`Next step as a ${worker.role}: `, next.words, "."] : null,
    count
      ? `The ${worker.role} is still working on ${tasks}. Keep it running until it exits, then repeat this step.`
      : null,
    ...leaving
      .filter((chunk) => chunk.role === worker.role && chunk.free > Date.now())
      .map((chunk) => [ui.amount(chunk.amount), ` of the ${worker.role}'s bond can be withdrawn after ${day(chunk)}.`]),
  ].filter(Boolean);
}
