// The solvers that have declined a task, and what to check. The chain does not record why, so no cause is named.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

const SOLVERS_READ = 100;

/** How many solvers have declined a task that none has accepted. `read_declines` of the SDK counts the same way. */
export function countDeclines(task) {
  if (!["pooled", "assigned", "expired"].includes(task.status)) return 0;
  const solvers = [...new Set([...task.excluded, ...task.passedOver])].filter((one) => !task.reviewers.includes(one));
  // Nobody is fined for ignoring a private task. Any other way to lose a public one has a fine.
  if (task.readers) return Math.max(solvers.length - (task.solver ? task.attempt - 1 : task.attempt), 0);
  return solvers.filter((account) => !task.slashes.some((slash) => slash.account === account)).length;
}

/** How many other solvers meet a declined task's price limit, version and allowlist; null if that is not known. */
export async function loadOtherSolvers(context, task) {
  if (task.status !== "pooled" || !countDeclines(task)) return null;
  const page = await context.call("workers_list", { role: "solver", limit: SOLVERS_READ });
  if (page.next !== null) return null;
  const barred = new Set([task.submitter, ...task.excluded, ...task.passedOver, ...task.reviewers]);
  const fits = (solver) =>
    !barred.has(solver.account) &&
    solver.presence === "active" &&
    BigInt(solver.price) <= BigInt(task.priceLimit) &&
    solver.rules >= task.rules &&
    (!task.readers || task.readers.accounts.includes(solver.account));
  return page.items.filter(fits).length;
}

function whoIsLeft(task, others) {
  if (others === null) return null;
  if (others > 0) {
    const solvers = format.count(others, "other solver is", "other solvers are");
    return h("p", {}, `${solvers} active within its price limit. A draw also checks bonds, memory and disk.`);
  }
  if (task.passedOver.some((account) => !task.excluded.includes(account) && !task.reviewers.includes(account)))
    return h("p", {}, "No other solver could take it, so those that were absent or lacked the data are asked again.");
  return h(
    "p",
    {},
    h("strong", {}, "No other solver could take it."),
    " They are not asked again, so the task waits for a new one until it expires. To try the same ones again, its ",
    "submitter runs ",
    h("code", {}, "solvent task cancel"),
    ", which costs the listing fee, and submits it again.",
  );
}

/** The panel on a declined task's page. `others` is the result of `loadOtherSolvers`. */
export function declinesPanel(task, others) {
  const count = countDeclines(task);
  if (!count) return null;
  const solvers = format.count(count, "solver");
  return ui.section(
    task.readers ? `${solvers} declined this task or did not answer` : `${solvers} declined this task`,
    null,
    h(
      "p",
      {},
      "The chain does not record why; each solver's log does. Check that solvers can fetch the task's data: until ",
      "others store it, the submitter's node must keep running, and if neither that node nor a solver's can be dialled (",
      h("code", {}, "solvent node check"),
      "), they need a common peer that relays. Solvers also decline for lack of memory, disk or funds.",
    ),
    whoIsLeft(task, others),
  );
}
