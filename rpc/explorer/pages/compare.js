// The loss curves of several tasks in one chart. The page's address names them: `#/compare/ID/ID`.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { feedOf } from "../components/feed.js";
import { SERIES_STYLES, lossChart, seriesKey } from "../components/loss_chart.js";
import { completeCurve } from "../lib/losses.js";
import { isEvaluation } from "../lib/labels.js";
import { isUnknown } from "../lib/rpc.js";
import * as coverage from "../components/coverage.js";

const TASK_ID = /^0x[0-9a-f]{64}$/;

/** A task's latest attempt, on the steps of its schedule: so a continued task begins where its base ended. */
async function loadCurve(context, id) {
  const task = await context.call("tasks_get", [id]).catch((error) => {
    if (!isUnknown(error)) throw error;
    return null;
  });
  if (task === null) return { id, task, points: [] };
  const heartbeats = await context.callIndexed("tasks_progress", [id]);
  context.state.downloads[id] ??= {};
  const attempts = (await completeCurve(context.state.downloads[id], task, heartbeats)) ?? [];
  const firstStep = Number(task.spec.first_step);
  const points = attempts
    .filter((point) => point.attempt === task.attempt)
    .map((point) => ({ ...point, step: firstStep + point.step }));
  return { id, task, points };
}

async function load(context, parameter) {
  const named = (parameter ?? "")
    .toLowerCase()
    .split("/")
    .filter((id) => TASK_ID.test(id));
  context.state.chosen ??= [...new Set(named)].slice(0, SERIES_STYLES);
  context.state.downloads ??= {};
  const feed = feedOf(
    context,
    "tasks",
    (cursor) => context.callIndexed("tasks_list", { limit: 30, cursor }),
    (task) => task.task,
  );
  const settled = (id) => context.data?.curves.find((curve) => curve.id === id && curve.task?.status === "settled");
  const loading = context.state.chosen.map((id) => settled(id) ?? loadCurve(context, id));
  const [curves] = await Promise.all([Promise.all(loading), feed.refresh()]);
  return { curves, feed };
}

function toggle(context, id) {
  const { chosen } = context.state;
  context.state.chosen = chosen.includes(id) ? chosen.filter((other) => other !== id) : [...chosen, id];
  history.replaceState(null, "", ui.href("compare", ...context.state.chosen));
  context.draw();
  context.reload();
}

function toggleButton(context, id) {
  const isChosen = context.state.chosen.includes(id);
  const isFull = context.state.chosen.length >= SERIES_STYLES;
  const props = { type: "button", disabled: isFull && !isChosen, on: { click: () => toggle(context, id) } };
  return h("button", props, isChosen ? "Remove" : "Add");
}

const taskLinks = (id, name) => [name ? [ui.taskName(name), " "] : null, ui.task(id)];

function lastLoss({ task, points }) {
  if (!points.length && Number(task?.indexedFrom)) return coverage.withSince("no loss", task.indexedFrom);
  if (!points.length) return h("span", { class: "dim" }, task ? "no loss yet" : "unknown task");
  return h("span", { class: "num" }, format.float(points.at(-1).loss));
}

function chartPanel(curves, context) {
  const series = curves.map(({ id, task, points }, index) => ({
    name: task?.name ? format.sanitize(task.name, 24) : format.shortHash(id),
    style: `series-${index}`,
    points,
  }));
  const columns = [
    {
      head: "Task",
      cell: (curve) => [seriesKey(series[curves.indexOf(curve)].style), taskLinks(curve.id, curve.task?.name)],
    },
    { head: "Last loss", num: true, cell: lastLoss },
    { head: "Compare", num: true, cell: (curve) => toggleButton(context, curve.id) },
  ];
  return ui.section(
    "Loss",
    "reported by the solvers, not verified",
    curves.length ? lossChart(series, 0, context) : null,
    ui.table("Compared tasks", columns, curves, { key: (curve) => curve.id, empty: "Add tasks from the list below." }),
  );
}

function choicePanel(feed, context) {
  const columns = [
    { head: "Task", cell: (task) => taskLinks(task.task, task.name) },
    { head: "Steps", num: true, cell: (task) => ui.number(task.steps) },
    { head: "Compare", num: true, cell: (task) => toggleButton(context, task.task) },
  ];
  const others = feed.items.filter((task) => !isEvaluation(task) && !context.state.chosen.includes(task.task));
  return ui.section(
    "Other trainings",
    `newest first; the chart takes up to ${SERIES_STYLES}`,
    feed.isMissing
      ? ui.noIndex("The list of tasks")
      : ui.table("Other trainings", columns, others, { key: (task) => task.task, empty: "None." }),
    feed.button(context),
  );
}

export const comparePage = {
  name: "compare",
  title: () => "Compare losses",
  load,
  watch: (context) => context.onBlock((summary) => (summary === null || summary.extrinsics > 0) && context.reload()),
  view: ({ curves, feed }, context) => [
    ui.heading("Tasks", "Compare losses"),
    h(
      "div",
      { class: "split" },
      h(
        "div",
        {},
        chartPanel(
          curves.filter((curve) => context.state.chosen.includes(curve.id)),
          context,
        ),
      ),
      h("div", {}, choicePanel(feed, context)),
    ),
  ],
};
