// How sure a task's submitter can be of the model, and how to get its certificate.

import { h, p, f } from "./tables.js";
import { EXCLUSION, isEvaluation } from "../lib/labels.js";

const PARTS = 1e9;
const BEFORE_AUDIT = ["profiling", "pooled", "assigned", "training", "proved"];

/** A probability of detection, rounded down: 99.96 % is not certainty. */
const chance = (parts) => f.percent(Math.floor((1000 * Number(parts)) / PARTS), 1000);

/** A part of all verifier stake, rounded down. */
const shareOf = (stake, pool) => chance((BigInt(stake) * BigInt(PARTS)) / (BigInt(pool.all_stake) || 1n));

/** The share of verifier stake that could be drawn for the audit, or why there is no such figure. */
function eligibleVerifiers(task) {
  const pool = task.pool?.pool;
  if (pool) return [h("span", { class: "num" }, shareOf(pool.stake, pool)), h("span", { class: "unit" }, " by stake")];
  return BEFORE_AUDIT.includes(task.status) ? "no audit yet" : "no record";
}

/** What narrowed the pool, whether the task waits for it, and whether its solver can be slashed. */
function poolNotes({ pool: drawn, shortage, requirements }) {
  const exclusions = drawn?.pool.exclusions ?? [];
  const describe = ({ reason, stake }) => `${EXCLUSION[reason] ?? reason} (${shareOf(stake, drawn.pool)})`;
  const outside = exclusions.map(describe);
  return [
    outside.length ? `Verifier stake that could not be drawn: ${outside.join(", ")}.` : null,
    shortage ? "The audit is waiting for the pool of verifiers that the submitter requires." : null,
    drawn?.waited_out ? "The pool that the submitter required did not return in time." : null,
    Number(drawn?.replaced)
      ? `Drawn verifiers that were replaced: ${drawn.replaced}. Each gave colluding verifiers another chance.`
      : null,
    requirements?.slashable === false
      ? "The task takes solvers of releases before 0.4.0, which may keep their stake if they withhold a checkpoint."
      : null,
  ].filter(Boolean);
}

export function assurancePanel(task) {
  const { assurance } = task;
  if (!assurance) return null;
  const isFull = assurance.level === "full";
  return p.section(
    "Assurance",
    isFull ? "every segment is replayed" : "sampled audits",
    p.facts(
      [
        ["detection", h("span", { class: "num" }, chance(assurance.detection))],
        ["solver's stake", p.amount(assurance.loss)],
        ["eligible verifiers", eligibleVerifiers(task)],
      ],
      "columns",
    ),
    h("p", { class: "dim" }, f.clean(assurance.text, 600)),
    poolNotes(task).map((note) => h("p", { class: "dim" }, f.clean(note, 600))),
  );
}

/** A command to copy. Its lines break between words, not after an option's hyphens. */
function command(text, what) {
  const words = text.split(" ").map((word, place) => [place ? " " : "", h("span", {}, word)]);
  return h("p", { class: "command" }, h("code", { class: "mono" }, words), p.copyButton(text, what));
}

export function certificatePanel(task) {
  if (task.status !== "settled") return null;
  if (isEvaluation(task))
    return p.section(
      "Certificate",
      "ties a score to the weights",
      h("p", {}, "The submitter can add the score to the model's folder. It wrote the program, so check that with your own copy of the data:"),
      command("solvent verify model --genesis HASH --data ROWS --spot-check 300", "verification command"),
    );
  return p.section(
    "Certificate",
    "ties the weights to this task",
    h("p", {}, `Download the model with its certificate and a model card${task.readers ? " (add --from of a reader)" : ""}:`),
    command(`solvent task result ${task.task} --folder model --url ${location.origin}`, "download command"),
    h("p", {}, "Anybody can then check the folder offline, with a genesis hash from a source that they trust:"),
    command("solvent verify model --genesis HASH", "verification command"),
  );
}
