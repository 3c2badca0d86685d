// The list of tasks: all, or those in one status.

import { h } from "../lib/dom.js";
import * as ui from "../components/common.js";
import { taskColumns, filters, notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { addScores } from "../components/score.js";
import { TASK_STATUS } from "../lib/labels.js";
import * as coverage from "../components/coverage.js";

async function listTasks(context, status, cursor) {
  const page = await context.call("tasks_list", { status, limit: 30, cursor });
  if (cursor !== null) await addScores(context, page.items); // "Show more" draws without a reload
  return page;
}

export const tasksPage = {
  name: "tasks",
  indexedFeature: "The list of tasks",
  title: (data, status) => (status ? `Tasks, ${status}` : "Tasks"),
  notFound: (status) => notFound("Status", status),
  load: async (context, status) => {
    const feed = feedOf(
      context,
      "tasks",
      (cursor) => listTasks(context, status, cursor),
      (task) => task.task,
    );
    const [statistics] = await Promise.all([context.call("explorer_statistics", []), feed.refresh()]);
    await addScores(context, feed.items);
    return { feed, statistics };
  },
  watch: (context) => context.onBlock(() => context.reload()),
  view: ({ feed, statistics }, context, status) => [
    ui.heading("Market", "Tasks"),
    filters("Status", "tasks", status, [
      ["", "all", statistics.tasks.total],
      ...Object.keys(TASK_STATUS).map((name) => [name, name, statistics.tasks[name]]),
    ]),
    ui.section(
      "Newest first",
      h("a", { href: ui.href("compare") }, "compare losses"),
      ui.table("Tasks", taskColumns, feed.items, {
        key: (task) => task.task,
        empty: status
          ? coverage.emptyText(`No task is ${status} now.`, feed.indexedFrom)
          : coverage.emptyText("No task has been submitted yet.", statistics.indexed?.from),
      }),
      feed.button(context),
    ),
  ],
};
