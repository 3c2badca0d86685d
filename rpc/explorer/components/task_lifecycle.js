// The lifecycle of a task, from submission to settlement: completed stages, the current one, and its deadline.

import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { submissionTime } from "./tables.js";
import { formatRelativeError } from "./segment_errors.js";
import { countDeclines } from "./declines.js";
import { auditProgress, isSearching } from "./waiting.js";
import { progressTrack } from "./progress_track.js";
import { ENDED_WITHOUT_RESULT, PROFILE_STATUS, isEvaluation } from "../lib/labels.js";

const STAGES = ["Submitted", "Calibration", "Solver", "Training", "Proof", "Audits", "Challenge window", "Settled"];
const [SUBMITTED, CALIBRATION, SOLVER, TRAINING, PROOF, AUDITS, WINDOW, SETTLED] = STAGES.keys();

/** The index of a task's current stage. */
export function currentStage({ status, proof, step, attempt, profile }) {
  if (status === "settled") return SETTLED;
  if (status === "profiling") return CALIBRATION;
  if (status === "pooled" || status === "assigned") return SOLVER;
  if (status === "training") return TRAINING;
  if (ENDED_WITHOUT_RESULT.has(status))
    return proof ? AUDITS : step ? TRAINING : attempt ? SOLVER : profile ? CALIBRATION : SUBMITTED;
  return ["window", "hearing", "revealing"].includes(proof?.phase) ? WINDOW : AUDITS;
}

/** When the last event of a kind was. */
const timeOf = (entries, kind) => entries?.findLast((entry) => entry.kind === kind)?.time;

function auditNote(task) {
  if (task.model?.status === "awaited") return "waiting for the model";
  return [auditProgress(task), isSearching(task) ? ", waiting for a verifier" : null];
}

function stageNotes(task, entries, data) {
  const { proof, status, solver, profile } = task;
  const isPlacing = ["drawing", "placing", "lost"].includes(data?.status);
  const requirement = task.rules > 1 ? ` that supports runtime version ${task.rules}` : "";
  const wantedSolver = `${countDeclines(task) ? "another" : "a"} solver${requirement}`;
  // No solver is drawn while there are too few verifiers.
  const waiting =
    status !== "pooled"
      ? null
      : isPlacing
        ? "waiting for data availability"
        : `waiting for ${wantedSolver}, or for verifiers`;
  const attempt = task.attempt > 1 ? `, attempt ${task.attempt}` : null;
  const isCurrent = proof && proof.attempt === task.attempt;
  return {
    [SUBMITTED]: submissionTime(task),
    [CALIBRATION]:
      profile?.distance && profile.status !== "refuted"
        ? ["noise ", formatRelativeError(profile.distance), ", tolerance ", formatRelativeError(profile.threshold)]
        : profile
          ? [ui.account(profile.verifier), " ", PROFILE_STATUS[profile.status] ?? format.words(profile.status)]
          : isPlacing
            ? "waiting for data availability"
            : `waiting for a verifier${requirement}`,
    [SOLVER]: solver ? [ui.account(solver), status === "assigned" ? " must accept" : null, attempt] : waiting,
    [TRAINING]: status === "training" ? format.percent(task.step, task.steps, 0) : null,
    [PROOF]: isCurrent ? format.count(proof.segments.length, "checkpoint") : null,
    [AUDITS]: isCurrent ? auditNote(task) : null,
    [WINDOW]:
      status === "settled"
        ? "not refuted"
        : isCurrent && Number(proof.windowEnd) && proof.phase !== "hearing"
          ? ui.deadline(proof.windowEnd)
          : null,
    [SETTLED]: timeOf(entries, "settled") ? ui.time(timeOf(entries, "settled")) : null,
  };
}

/** A task's progress track. `entries` are its timeline, and `data` is its data's placement or null. */
export function lifecycleTrack(task, entries, data) {
  const [current, notes] = [currentStage(task), stageNotes(task, entries, data)];
  const isEnded = ENDED_WITHOUT_RESULT.has(task.status);
  const stages = STAGES.map((name, index) => ({
    name: index === TRAINING && isEvaluation(task) ? "Evaluation" : name,
    state: index < current || task.status === "settled" ? "done" : index === current && !isEnded ? "now" : "todo",
    note: index <= current ? notes[index] : null,
  }));
  // An exact task has no noise to be measured.
  const applicable = (list) =>
    list.filter((stage) => stage.name !== STAGES[CALIBRATION] || task.spec.mode === "tolerant");
  const openDispute = task.disputes.find((dispute) => dispute.status === "open");
  // A demand has the status `disputed` too, though it accuses nobody.
  if (openDispute)
    Object.assign(stages[current], { state: "bad", note: ["dispute ", ui.dispute(openDispute.dispute)] });
  else if (task.proof?.doomed) Object.assign(stages[current], { state: "bad", note: "the proof will be void" });
  if (isEnded)
    return progressTrack("Task lifecycle", [
      ...applicable(stages.slice(0, current)),
      { name: format.words(task.status), state: "bad" },
    ]);
  return progressTrack("Task lifecycle", applicable(stages));
}
