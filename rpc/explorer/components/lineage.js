// The lineage of a task: where its initial weights come from, and which tasks continue from it.

import { h } from "../lib/dom.js";
import { isEvaluation } from "../lib/labels.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

const columns = [
  { head: "Task", cell: (task) => ui.hash(task.task, { to: ui.href("task", task.task), copy: "task id" }) },
  {
    head: "Schedule steps",
    num: true,
    cell: (task) =>
      `${format.grouped(task.firstStep)} – ${format.grouped(Number(task.firstStep) + Number(task.steps) - 1)}`,
  },
  { head: "Mode", hide: true, cell: (task) => format.words(task.mode) },
  { head: "Final state", cell: (task) => ui.hash(task.finalRoot, { copy: "state root" }) },
];

const links = (tasks) =>
  tasks.map((task, index) => [index ? ", " : "", ui.hash(task, { to: ui.href("task", task), copy: "task id" })]);

const uploadedWeights = ({ task, root, tensors, bytes }, first) =>
  h(
    "p",
    {},
    first ? "The earliest of these tasks started" : "Started",
    ` from ${tensors === null ? "tensors" : format.count(tensors, "tensor")} that `,
    first ? ["the submitter of ", ui.hash(task, { to: ui.href("task", task), copy: "task id" })] : "its submitter",
    bytes === null ? " uploaded: state " : ` uploaded, ${format.bytes(bytes)}: state `,
    ui.hash(root, { copy: "state root" }),
    ".",
  );

/** Nothing for a task that began with fresh weights and that nobody has continued or evaluated. */
export function lineagePanel({ kind, lineage = [], continuedBy = [], evaluatedBy = [], brought = null }) {
  if (!lineage.length && !continuedBy.length && !evaluatedBy.length && !brought) return null;
  return ui.section(
    "Lineage",
    lineage.length
      ? `${isEvaluation({ kind }) ? "evaluates" : "continues"} ${lineage.length > 1 ? "the latest of these" : "this task"}`
      : null,
    lineage.length ? ui.table("Earlier tasks", columns, lineage, { key: (task) => task.task }) : null,
    brought ? uploadedWeights(brought, lineage.length > 0) : null,
    continuedBy.length ? h("p", {}, "Continued by ", links(continuedBy), ".") : null,
    evaluatedBy.length ? h("p", {}, "Evaluated by ", links(evaluatedBy), ".") : null,
  );
}
