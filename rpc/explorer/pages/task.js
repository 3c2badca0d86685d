// The task page: specification, progress, proof, audits, payments and timeline.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { disputeColumns, isOver, taskBadge, notFound } from "../components/tables.js";
import { assurancePanel, certificatePanel } from "../components/assurance.js";
import { PAGE_ROWS, pager } from "../components/pager.js";
import { lossCurve } from "../components/loss_chart.js";
import { completeCurve } from "../lib/losses.js";
import { segmentBar, segmentTable, auditColumns } from "../components/segments.js";
import { demandColumns, placementTrack, committeeSeats } from "../components/placement.js";
import { segmentErrorPanel } from "../components/segment_errors.js";
import { costMetrics, costPanel, slashPanel } from "../components/cost.js";
import { addScores, scorePanel } from "../components/score.js";
import { lifecycleTrack } from "../components/task_lifecycle.js";
import { declinesPanel, loadOtherSolvers } from "../components/declines.js";
import { onRecheck, silencePanel } from "../components/presence.js";
import { listDuties, loadAbsences, waitingPanel } from "../components/waiting.js";
import { modelPanel } from "../components/model.js";
import { lineagePanel } from "../components/lineage.js";
import { timelineFrom } from "../components/timeline.js";
import { mergeGraphPanel } from "../components/merge_graph.js";
import { witnessPanel } from "../components/witness.js";
import { renderRecord } from "../components/value.js";
import { BOARD_PHASE, isEvaluation } from "../lib/labels.js";
import { isUnknown } from "../lib/rpc.js";
import * as coverage from "../components/coverage.js";

const MAX_ENTRIES = 2000;

/** Load the timeline page by page, oldest first, continuing from the last load. */
async function loadTimeline(context, id) {
  const known = context.state.entries ?? [];
  let cursor = context.state.cursor ?? null;
  let entries = known;
  do {
    const page = await context.callIndexed("tasks_timeline", { task: id, limit: 100, cursor });
    if (page === null) return null;
    const names = new Set(entries.map((entry) => `${entry.blockHash}${entry.index}`));
    entries = [...entries, ...page.items.filter((entry) => !names.has(`${entry.blockHash}${entry.index}`))];
    if (page.next === null) break;
    cursor = page.next;
  } while (entries.length < MAX_ENTRIES);
  context.state.entries = entries;
  context.state.cursor = cursor;
  return entries;
}

/** A placement of a task's data or model; null if there is none, or if it ended before the node's history begins. */
async function loadPlacement(context, id) {
  try {
    return await context.callIndexed("blobs_placement", [id]);
  } catch (error) {
    if (isUnknown(error)) return null;
    throw error;
  }
}

async function load(context, id) {
  const [task, heartbeats, events, data, demandPage] = await Promise.all([
    context.call("tasks_get", [id]),
    context.callIndexed("tasks_progress", [id]),
    loadTimeline(context, id),
    loadPlacement(context, id),
    context.callIndexed("disputes_demands", { task: id, limit: 100 }),
  ]);
  if (task === null) return null;
  const demands = demandPage?.items ?? [];
  await addScores(context, [task]);
  const points = isEvaluation(task) ? null : await completeCurve(context.state, task, heartbeats);
  const reports = task.spec.mode === "tolerant" ? await context.call("proofs_reports", [id]) : [];
  const origins = task.brought && !task.lineage.length ? await context.call("tasks_origins", [id]) : [];
  const otherSolvers = await loadOtherSolvers(context, task);
  const keeping = task.model?.status === "kept" ? await loadPlacement(context, task.model.placement) : null;
  const duties = await loadAbsences(context, listDuties(task, demands));
  const entries =
    events?.map((event) => ({ ...event, isModel: Number(event.fields.segment) === task.segments })) ?? null;
  return { task, points, entries, data, keeping, demands, duties, reports, origins, otherSolvers };
}

/** Whether a task's page will stay as it is. */
const isFinal = (task) => isOver(task) && task.model?.status !== "kept";

function watch(context, id) {
  context.subscribe("tasks_subscribeTimeline", [id], () => context.reload());
  onRecheck(context, () => context.data && !isFinal(context.data.task) && context.reload());
  context.onBlock((summary) => {
    if (context.chainHead.rpc.state !== "live" && !(context.data && isFinal(context.data.task)) && summary === null)
      context.reload();
  });
}

const trainingMetrics = (task) => [
  ["Steps", [ui.number(task.step), h("span", { class: "dim" }, ` / ${format.grouped(task.steps)}`)]],
  [
    "Loss",
    h("span", { class: "num" }, format.float(task.loss)),
    task.loss === null ? `not reported${coverage.since(task.indexedFrom) || " yet"}` : "last reported",
  ],
];

const evaluationMetrics = (task) => [
  trainingMetrics(task)[0],
  ["Rows", ui.number(task.spec.data.sample_count), "in the test set"],
];

const mergeMetrics = (task, [{ madeOf }]) => [
  ["Merge", format.count(madeOf.length, "model"), Number(task.step) ? "merged" : "to be merged"],
  ["Loss", h("span", { class: "num" }, format.float(null)), "not applicable to a merge"],
];

function taskMetrics(task, origins) {
  const ownMetrics = isEvaluation(task) ? evaluationMetrics : trainingMetrics;
  return ui.metrics([
    ...(onlyMerges(task, origins) ? mergeMetrics(task, origins) : ownMetrics(task)),
    [
      "Price",
      Number(task.price) ? ui.number(task.price) : ["≤ ", ui.number(task.priceLimit)],
      Number(task.price) && task.price !== task.priceLimit
        ? `nano-SOLV per gas, limit ${format.grouped(task.priceLimit)}`
        : "nano-SOLV per gas",
    ],
    ...costMetrics(task),
  ]);
}

function proofPhase({ proof, model }) {
  if (proof.doomed) return "will be void";
  return model?.status === "awaited"
    ? "waiting for the model"
    : (BOARD_PHASE[proof.phase] ?? format.words(proof.phase));
}

function proofPanel(task) {
  if (!task.proof && task.result)
    return ui.section(
      "Proof",
      null,
      h(
        "p",
        { class: "empty" },
        "The proof was pruned 300,000 blocks after settlement. This manifest locates the model: ",
        ui.hash(task.result.manifest, { copy: "manifest" }),
      ),
      ui.facts([["final state", ui.hash(task.finalRoot, { copy: "final state root" })]]),
    );
  if (!task.proof)
    return ui.section(
      "Proof",
      null,
      h("p", { class: "empty" }, "No proof yet. It is posted after the last step: one state root for each checkpoint."),
    );
  const { proof } = task;
  return ui.section(
    "Proof",
    h(
      "span",
      {},
      proofPhase(task),
      Number(proof.windowEnd) && proof.phase === "window" ? [" until ", ui.deadline(proof.windowEnd)] : null,
    ),
    segmentBar(proof, task.spec.mode),
    ui.facts(
      [
        proof.solver === task.solver ? null : ["earlier solver", ui.account(proof.solver, { copy: true })],
        ["final state", ui.hash(proof.finalRoot, { copy: "final state root" })],
        ["manifest", ui.hash(proof.manifest, { copy: "manifest" })],
      ],
      "columns",
    ),
    ui.table("Audits", auditColumns, proof.audits, {
      key: (audit) => audit.verifier,
      empty: "No verifier has been drawn yet.",
    }),
    segmentTable(proof),
  );
}

const elementsOf = (tensor) => (tensor.shape ?? []).reduce((product, size) => product * BigInt(size), 1n);

/** The size of the model. The RPC field `parameters` counts the whole state, which includes the optimizer's. */
function modelSize({ state }) {
  const own = state.filter((tensor) => tensor.name.startsWith("model."));
  if (!own.length) return null;
  const count = own.reduce((sum, tensor) => sum + elementsOf(tensor), 0n);
  const title = "Elements of the model's parameters and buffers, without optimizer state";
  return ["parameters", h("span", { title }, ui.number(count))];
}

const ORDER_SHOWN = 32;

/** List the programs of a task whose batches have several shapes, and the start of their order. */
function planTable({ programs, order }, steps) {
  const columns = [
    { head: "Number", num: true, cell: (row) => ui.number(row.index) },
    { head: "Program", cell: (row) => ui.hash(row.program, { to: ui.href("program", row.program) }) },
    { head: "Nodes", num: true, hide: true, cell: (row) => ui.number(row.nodes) },
    { head: "Operations per step", num: true, cell: (row) => ui.number(row.operations) },
    { head: "Steps", num: true, cell: (row) => ui.number(row.steps) },
  ];
  const shown = order.slice(0, ORDER_SHOWN).join(" ") + (Number(steps) > ORDER_SHOWN ? " …" : "");
  return [
    ui.table(
      "Step programs",
      columns,
      programs.map((program, index) => ({ ...program, index })),
    ),
    h("p", { class: "dim" }, "The steps run them in this order: ", h("span", { class: "num" }, shown)),
  ];
}

function programPanel(task, context) {
  const { program, plan, spec } = task;
  if (!program)
    return ui.section(
      "Program",
      null,
      h(
        "p",
        { class: "empty" },
        "The program was pruned. Its hash is ",
        ui.hash(spec.program, { copy: "program hash" }),
      ),
    );
  const stateColumns = [
    { head: "State tensor", cell: (tensor) => h("bdi", {}, format.sanitize(tensor.name, 80)) },
    {
      head: "Type",
      cell: (tensor) =>
        h("span", { class: "num" }, `${format.sanitize(tensor.dtype, 10)}[${(tensor.shape ?? []).join(", ")}]`),
    },
    { head: "Elements", num: true, cell: (tensor) => ui.number(elementsOf(tensor)) },
  ];
  const offset = context.state.tensorOffset ?? 0;
  const turnTo = (next) => {
    context.state.tensorOffset = next;
    context.draw();
  };
  return ui.section(
    plan ? "Programs" : "Program",
    plan ? "one for each shape of batch" : h("a", { href: ui.href("program", spec.program) }, "full graph"),
    ui.facts(
      [
        modelSize(program),
        ["state elements", ui.number(program.parameters)],
        plan ? null : ["nodes", ui.number(program.nodes)],
        plan ? null : ["values", ui.number(program.values)],
        ["inputs", ui.number(program.inputs)],
        plan
          ? ["plan", ui.hash(spec.program, { copy: "plan hash" })]
          : [
              isEvaluation(task) ? "evaluation" : "training",
              ui.hash(spec.program, { to: ui.href("program", spec.program), copy: "program hash" }),
            ],
        spec.init_program === "0x"
          ? null
          : [
              "initialisation",
              ui.hash(spec.init_program, { to: ui.href("program", spec.init_program), copy: "program hash" }),
            ],
      ],
      "columns",
    ),
    plan ? planTable(plan, spec.steps) : null,
    h(
      "details",
      { class: "disclosure" },
      h("summary", {}, format.count(program.state.length, "state tensor")),
      pager("state tensors", offset, program.state.length, turnTo),
      ui.table("State", stateColumns, program.state.slice(offset, offset + PAGE_ROWS)),
    ),
  );
}

const specificationPanel = (task) =>
  ui.section(
    "Specification",
    "as signed by the submitter",
    ui.facts([
      ["submitter", ui.account(task.submitter, { copy: true })],
      Number(task.deadline) ? ["deadline", ui.deadline(task.deadline)] : null,
      task.readers
        ? [
            "readable by",
            [
              task.readers.group ? ["group ", h("strong", {}, format.sanitize(task.readers.group, 32)), ": "] : null,
              task.readers.accounts.map((account, index) => [index ? ", " : "", ui.account(account)]),
            ],
          ]
        : null,
      task.excluded?.length
        ? ["excluded", task.excluded.map((account, index) => [index ? ", " : "", ui.account(account)])]
        : null,
    ]),
    h("details", { class: "disclosure" }, h("summary", {}, "Full specification"), renderRecord(task.spec, "tasks")),
    h("details", { class: "disclosure" }, h("summary", {}, "Cost estimate"), renderRecord(task.estimate, "tasks")),
  );

/** Whether a worker is still to be drawn: then its data comes first. */
const isWaiting = ({ status }) => status === "profiling" || status === "pooled";

/** The placement of the task's data, if the network requires one before it draws workers. */
const dataPanel = (data) =>
  data
    ? ui.section(
        "Data",
        h("a", { href: ui.href("placement", data.placement) }, committeeSeats(data)),
        placementTrack(data),
      )
    : null;

const demandPanel = (demands) =>
  demands.length
    ? ui.section(
        "Checkpoint demands",
        "on-chain requests to make a checkpoint available",
        ui.table(
          "Checkpoint demands",
          demandColumns.filter((column) => column.head !== "Task"),
          demands,
          { key: (demand) => `${demand.segment} ${demand.opened.block}` },
        ),
      )
    : null;

/** Whether all of a task's uploaded tensors come from other tasks. */
const isMerged = ({ brought }, [merge]) =>
  merge !== undefined && merge.madeOf.reduce((sum, source) => sum + source.tensors, 0) === brought?.tensors;

/** Whether it is the last merge of a training, after which one empty step follows. */
const onlyMerges = (task, origins) =>
  isMerged(task, origins) &&
  Number(task.steps) === 1 &&
  Number(task.spec.data.sample_count) === 1 &&
  task.loss === null;

function knownLosses(task, points, context) {
  const isComplete = Boolean(context.state.curve?.length);
  const note = isComplete ? null : coverage.missingNote("the solver's heartbeats", task.indexedFrom);
  return [points.length || !note ? lossCurve(points, task.steps, context) : null, note];
}

/** What the task is for: a score, a merge, or a training's loss curve. */
function resultPanel(task, points, origins, context) {
  if (isEvaluation(task)) return scorePanel(task);
  if (onlyMerges(task, origins)) return mergeGraphPanel(origins, true);
  return ui.section(
    "Loss",
    ["reported by the solver, not verified ·", h("a", { href: ui.href("compare", task.task) }, "compare")],
    points === null ? ui.noIndex("The loss curve") : knownLosses(task, points, context),
  );
}

function view({ task, points, entries, data, keeping, demands, duties, reports, origins, otherSolvers }, context) {
  return [
    ui.heading(
      isEvaluation(task) ? "Evaluation" : "Task",
      [task.name ? [ui.taskName(task.name), " "] : null, ui.hash(task.task, { copy: "task id" })],
      taskBadge(task),
    ),
    h("section", { class: "panel lifecycle", "aria-label": "Task lifecycle" }, lifecycleTrack(task, entries, data)),
    taskMetrics(task, origins),
    h(
      "div",
      { class: "split" },
      h(
        "div",
        {},
        silencePanel(task),
        declinesPanel(task, otherSolvers),
        waitingPanel(task, duties),
        modelPanel(task, keeping),
        resultPanel(task, points, origins, context),
        isWaiting(task) ? dataPanel(data) : null,
        assurancePanel(task),
        certificatePanel(task),
        proofPanel(task),
        segmentErrorPanel(reports),
        task.proof ? witnessPanel(task.proof, entries) : null,
        demandPanel(demands),
        task.disputes.length
          ? ui.section(
              "Disputes",
              null,
              ui.table(
                "Disputes of this task",
                disputeColumns.filter((column) => column.head !== "Task"),
                task.disputes,
                { key: (dispute) => String(dispute.dispute) },
              ),
            )
          : null,
        costPanel(task),
        slashPanel(task),
        onlyMerges(task, origins) ? null : mergeGraphPanel(origins, false),
        lineagePanel({ ...task, brought: isMerged(task, origins) ? null : task.brought }),
        isWaiting(task) ? null : dataPanel(data),
        programPanel(task, context),
        specificationPanel(task),
      ),
      h(
        "div",
        {},
        ui.section(
          "Timeline",
          "oldest first",
          entries === null ? ui.noIndex("The timeline") : timelineFrom(entries, task.indexedFrom),
        ),
      ),
    ),
  ];
}

export const taskPage = {
  name: "task",
  title: ({ task }) =>
    `${isEvaluation(task) ? "Evaluation" : "Task"} ${task.name ? format.sanitize(task.name, 48) : format.shortHash(task.task)}`,
  notFound: (id) => notFound("Task", id),
  load,
  watch,
  view,
};
