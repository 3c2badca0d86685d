// Whether the network keeps a task's model, and until when.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { MODEL_STATUS } from "../lib/labels.js";

function keepingText({ status, model }, placement) {
  if (model.status === "awaited") return "No verifier is drawn until holders or validators have signed for the model.";
  if (model.status === "withheld") return "The solver did not deliver the model in time.";
  if (model.status !== "kept")
    return "Nobody has to keep the model: its submitter has released it, or its time is over.";
  if (placement?.status === "lost")
    return "Too few of those who signed for the model remain, so it may be unavailable.";
  return [
    "Holders or validators keep the model until ",
    ui.deadline(model.until),
    ", unless its submitter releases it earlier.",
    status === "settled" ? null : " Settlement sets a new date.",
  ];
}

/** The panel of a task with a proof that is at stake or has settled. Before runtime version 8, tasks got no `model`. */
export function modelPanel(task, placement) {
  const { model } = task;
  if (!Number(model?.size) || (model.status === "none" && task.status !== "settled")) return null;
  const status = model.status === "none" ? "released" : model.status;
  const size = `at most ${format.bytes(model.size)}`;
  return ui.section(
    "Model",
    [
      placement ? h("a", { href: ui.href("placement", model.placement) }, size) : size,
      placement?.status === "lost" ? null : ui.enumBadge(MODEL_STATUS, status),
    ],
    h("p", {}, keepingText(task, placement)),
  );
}
