// What a task's proof waits for: its model, verifiers, or a party's next step, with that party's deadline.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { isDemandOpen } from "./placement.js";
import { lastSeen } from "./presence.js";
import { isOwed } from "./segments.js";

const AUDIT_DUTIES = {
  drawn: "accept the audit",
  opened: "give its verdict",
  called: "reveal its witness",
  failed: "open a dispute",
};

/** Whether a task's proof lacks a verifier that the chain is looking for. */
export const isSearching = ({ proof, model }) =>
  proof?.phase === "searching" && proof.missingVerifiers > 0 && !proof.doomed && model?.status !== "awaited";

/** How much of a task's audit has passed. Verdicts are the chain's only news of a replay. */
export function auditProgress({ proof, assurance, spec }) {
  if (assurance?.level !== "full")
    return `${proof.audits.filter((audit) => audit.status === "passed").length} of ${spec.verifiers} passed`;
  const passed = proof.segments.filter((segment) => segment.vouchedBy.length).length;
  return `${format.grouped(passed)} of ${format.count(proof.segments.length, "segment")} passed`;
}

/** What parties owe a task's proof, each as `{account, deed, deadline}`. */
export function listDuties({ proof, model, disputes, silences }, demands) {
  if (!proof || ["void", "done"].includes(proof.phase)) return [];
  // The panel on absent workers has these, and knows whether they are replaced before their deadline.
  const isListed = (audit) => silences.some(({ account }) => account === audit.verifier);
  return [
    ...(model?.status === "awaited"
      ? [{ account: proof.solver, deed: "deliver the model", deadline: model.until }]
      : []),
    ...proof.audits
      .filter((audit) => isOwed(audit) && !isListed(audit))
      .map(({ verifier, status, deadline }) => ({ account: verifier, deed: AUDIT_DUTIES[status], deadline })),
    ...demands.filter(isDemandOpen).map(({ debtor, segment, deadline }) => ({
      account: debtor,
      deed: `deliver the checkpoint before segment ${segment}`,
      deadline,
    })),
    ...disputes
      .filter((dispute) => dispute.waitsFor)
      .map((dispute) => ({
        account: dispute[dispute.waitsFor],
        deed: ["move in dispute ", ui.dispute(dispute.dispute)],
        deadline: dispute.deadline,
      })),
  ];
}

/** An account as a worker, if it is overdue in every role; otherwise null. Of other parties the chain knows nothing. */
export async function loadAbsence(context, account) {
  const roles = (await context.call("workers_get", [account]))?.roles ?? [];
  return roles.length && roles.every((role) => role.overdue) ? roles[0] : null;
}

export const loadAbsences = (context, duties) =>
  Promise.all(duties.map(async (duty) => ({ ...duty, absence: await loadAbsence(context, duty.account) })));

export const absenceNote = (worker) =>
  worker ? [ui.badge("absent", "bad"), worker.lastSeen ? [" last seen ", lastSeen(worker)] : null] : null;

const dutyColumns = [
  { head: "Party", cell: (duty) => [ui.account(duty.account), " ", absenceNote(duty.absence)] },
  { head: "Must", wide: true, cell: (duty) => duty.deed },
  { head: "Deadline", cell: (duty) => ui.deadline(duty.deadline) },
];

function searchText({ proof, model }) {
  const needed = `The audit needs ${format.count(proof.missingVerifiers, "more verifier")}.`;
  if (proof.unstaked)
    return `${needed} The search goes on, but it has taken so long that the solver's stake was unlocked.`;
  // A task with a `model` was submitted on runtime version 8 or later. Before that, a search could give up.
  return model ? `${needed} The search goes on until the audit is complete; the task does not settle before.` : needed;
}

/** The panel of a task whose proof waits. `duties` is the result of `loadAbsences`. */
export function waitingPanel(task, duties) {
  if (!duties.length && !isSearching(task)) return null;
  return ui.section(
    "Waiting for",
    auditProgress(task),
    isSearching(task) ? h("p", {}, searchText(task)) : null,
    duties.length ? ui.table("Open duties", dutyColumns, duties) : null,
  );
}
