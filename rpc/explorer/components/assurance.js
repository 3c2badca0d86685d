// How sure a task's submitter can be of the model, and how to get its certificate.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { EXCLUSION, isEvaluation } from "../lib/labels.js";
import { NODE_URL } from "../lib/rpc.js";

const BEFORE_AUDIT = ["profiling", "pooled", "assigned", "training", "proved"];
/** A task that needs this runtime version takes only solvers that can be slashed, whatever it requires. */
const SLASHABLE_SINCE = 4;

/** A part of all verifier stake, rounded down: 99.96 % is not all. */
const shareOf = (stake, pool) => format.percent((1000n * BigInt(stake)) / (BigInt(pool.all_stake) || 1n), 1000);

/** The node's sentence on a task's assurance has the pool, if there is a record of it. */
function missingPool(task) {
  if (task.pool) return null;
  return `Verifiers that could be drawn: ${BEFORE_AUDIT.includes(task.status) ? "no audit yet" : "no record"}.`;
}

/** What narrowed the pool, whether the task waits for it, and whether its solver can be slashed. */
function poolNotes({ pool: drawn, shortage, requirements, rules, proof }) {
  const exclusions = drawn?.pool.exclusions ?? [];
  const describe = ({ reason, stake }) => `${EXCLUSION[reason] ?? reason} (${shareOf(stake, drawn.pool)})`;
  const outside = exclusions.map(describe);
  return [
    outside.length ? `Verifier stake that could not be drawn: ${outside.join(", ")}.` : null,
    proof?.unstaked
      ? "The solver's stake was unlocked while its proof waited, so it could not be slashed since."
      : null,
    shortage ? "The audit is waiting for the pool of verifiers that the submitter requires." : null,
    drawn?.waited_out ? "Verifiers were drawn from a smaller pool than the submitter required." : null,
    Number(drawn?.replaced)
      ? `Drawn verifiers that were replaced: ${drawn.replaced}. Each gave colluding verifiers another chance.`
      : null,
    requirements?.slashable === false && rules < SLASHABLE_SINCE
      ? "The task takes solvers without runtime version 4, which may keep their stake if they withhold a checkpoint."
      : null,
  ];
}

export function assurancePanel(task) {
  const { assurance } = task;
  if (!assurance) return null;
  const isFull = assurance.level === "full";
  return ui.section(
    "Assurance",
    task.result?.audited === false
      ? "as requested, not as done"
      : isFull
        ? "every segment is replayed"
        : "sampled audits",
    task.result?.audited === false
      ? h("p", { class: "bad-text" }, "This task settled without its whole audit, so the following does not hold.")
      : null,
    h("p", {}, format.sanitize(assurance.text, 1000)),
    [missingPool(task), ...poolNotes(task)]
      .filter(Boolean)
      .map((note) => h("p", { class: "dim" }, format.sanitize(note, 600))),
  );
}

export function certificatePanel(task) {
  if (task.status !== "settled") return null;
  if (isEvaluation(task))
    return ui.section(
      "Certificate",
      "ties a score to the weights",
      h(
        "p",
        {},
        "The submitter can add the score to the model's folder. Anybody can then check the program against their own copy of the rows:",
      ),
      ui.command("solvent verify model --genesis HASH --data ROWS --spot-check 300", "verification command"),
    );
  return ui.section(
    "Certificate",
    "ties the weights to this task",
    h(
      "p",
      {},
      `Download the model with its certificate and a model card${task.readers ? " (add --from of a reader)" : ""}:`,
    ),
    ui.command(`solvent task result ${task.task} --folder model --url ${NODE_URL}`, "download command"),
    h("p", {}, "Anybody can then check the folder offline, with a genesis hash from a source that they trust:"),
    ui.command("solvent verify model --genesis HASH", "verification command"),
  );
}
