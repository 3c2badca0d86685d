// An evaluation's score, which the node computes from its results.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { ENDED_WITHOUT_RESULT, isEvaluation } from "../lib/labels.js";

const POLL_MS = 1000;
const RETRY_MS = 15_000;

/** Status -> the word for a list, and the sentence for the task's page. */
const WITHOUT_SCORE = {
  computing: ["computing …", "The node is computing the score …"],
  unsettled: ["–", "The score appears when the evaluation has settled."],
  private: ["private", "This evaluation is private. Its results are encrypted, so only its readers know the score."],
  unavailable: [
    "unavailable",
    "This node cannot get the results: they were evicted, or no peer serves them. A certified model folder keeps its scores.",
  ],
  too_large: ["too large", "The results are in a file above 256 MiB, which the node does not read for a score."],
  invalid: [
    "invalid",
    "There is no score: the task is not exact, or its solver's file does not hold a settled result for every row.",
  ],
};

/** How long until the node's answer may change; other answers are final once the task has settled. */
const RELOAD_MS = { computing: POLL_MS, unavailable: RETRY_MS };

async function scoreOf(context, task) {
  if (!isEvaluation(task)) return null;
  context.state.scores ??= new Map();
  const known = context.state.scores.get(task.task);
  if (known) return known;
  const score = await context.call("tasks_score", [task.task]);
  if (score?.status in RELOAD_MS) context.reloadAfter(RELOAD_MS[score.status]);
  else if (score && score.status !== "unsettled") context.state.scores.set(task.task, score);
  return score;
}

/** Give each of these tasks its `score`: null unless it is an evaluation. */
export const addScores = (context, tasks) =>
  Promise.all(tasks.map(async (task) => (task.score = await scoreOf(context, task))));

const metric = (value, digits) =>
  h("span", { class: "num" }, value === null ? "not finite" : format.float(value, digits));

/** A language model's accuracy is that of single tokens, and must not be taken for a benchmark's. */
const metricName = ({ scorer }, name) =>
  scorer === "tokens" && name === "accuracy" ? "token_accuracy" : format.sanitize(name, 40);

/** The main metric, for a list. */
export function scoreCell({ score }) {
  if (score?.status !== "scored") return h("span", { class: "dim" }, WITHOUT_SCORE[score?.status]?.[0] ?? "–");
  const [name, value] = Object.entries(score.metrics)[0];
  return [h("span", { class: "dim" }, `${metricName(score, name)} `), metric(value, 4)];
}

export function scorePanel({ score, status, result }) {
  if (score?.status !== "scored") {
    const reason = ENDED_WITHOUT_RESULT.has(status)
      ? "The evaluation ended without results."
      : WITHOUT_SCORE[score?.status]?.[1];
    return ui.section("Score", null, h("p", { class: "empty" }, reason ?? "This node has no score for it."));
  }
  return ui.section(
    "Score",
    "computed by this node from the settled results",
    ui.metrics(Object.entries(score.metrics).map(([name, value]) => [metricName(score, name), metric(value, 6)])),
    result?.audited === false ? h("p", { class: "bad-text" }, "No verifier audited these results.") : null,
    score.scorer === "tokens"
      ? h(
          "p",
          { class: "dim" },
          "These are over all scored tokens. For a benchmark, that includes its wrong choices, so they are not its score.",
        )
      : null,
    h(
      "p",
      { class: "dim" },
      "The submitter chose the rows and wrote the program that scores them. The node checks neither.",
    ),
  );
}
