// The calls with which a worker leaves the market, in the order in which `solvent worker leave` makes them.

import { p, f } from "../components/tables.js";

/** The call that comes next in a role: {call, words}, or null where there is nothing to do but wait. */
export function nextOf({ role, bond, price, capacity, jobs }, leaving) {
  const free = leaving.filter((chunk) => chunk.role === role && chunk.free <= Date.now());
  if (free.length) {
    const amount = free.reduce((sum, chunk) => sum + BigInt(chunk.amount), 0n);
    return { call: ["workers.withdraw", { role }], words: ["withdraw ", p.amount(amount)] };
  }
  if (!BigInt(bond)) return null;
  if (capacity) {
    return { call: ["workers.set_ask", { role, price: BigInt(price), capacity: 0 }], words: "stop accepting tasks" };
  }
  if (jobs.length) return null;
  return { call: ["workers.unbond", { role, amount: BigInt(bond) }], words: ["unbond ", p.amount(bond)] };
}

/** What remains until an account has left a role, as lines for people. */
export function remainsOf(one, leaving) {
  const next = nextOf(one, leaving);
  const count = one.jobs.length;
  const tasks = count === 1 ? "a task" : `${f.grouped(count)} tasks`;
  const day = (chunk) => f.absolute(chunk.free).slice(0, 16);
  return [
    next ? [`Next step as a ${one.role}: `, next.words, "."] : null,
    count
      ? `The ${one.role} is still working on ${tasks}. Keep it running until it exits, then repeat this step.`
      : null,
    ...leaving
      .filter((chunk) => chunk.role === one.role && chunk.free > Date.now())
      .map((chunk) => [p.amount(chunk.amount), ` of the ${one.role}'s bond can be withdrawn after ${day(chunk)}.`]),
  ].filter(Boolean);
}
