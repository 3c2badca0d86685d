// The overview page: block production and finality, recent tasks and disputes.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import {
  blockColumns,
  disputeColumns,
  extrinsicColumns,
  groupRows,
  heartbeatKey,
  taskColumns,
} from "../components/tables.js";
import { addScores } from "../components/score.js";
import { blockStrip } from "../components/block_strip.js";
import { mergeBlocks, finalityLag } from "../lib/chain_head.js";
import { nextUpgrade, activeRuntime } from "../components/runtime_versions.js";
import { notFound } from "../components/tables.js";
import { TASK_STATUS } from "../lib/labels.js";
import * as coverage from "../components/coverage.js";

const STRIP_BLOCKS = 60;
const ROWS = 8;
const BLOCK_ROWS = 5;
/** More extrinsics than rows, because the heartbeats of a training share one. */
const EXTRINSICS = 30;
const FULL_RELOAD_MS = 2500;
const EMPTY_PAGE = { items: [], next: null };

async function load(context) {
  const [statistics, blocks, tasks, disputes, extrinsics, rules] = await Promise.all([
    context.call("explorer_statistics", []),
    context.call("explorer_storedBlocks", { limit: STRIP_BLOCKS }),
    context.callIndexed("tasks_list", { limit: ROWS }),
    context.call("disputes_list", { limit: 5 }),
    context.callIndexed("explorer_extrinsics", { limit: EXTRINSICS }),
    context.call("system_rules", []),
  ]);
  await addScores(context, tasks?.items ?? []);
  context.chainHead.statistics = statistics;
  context.lastFullLoad = performance.now();
  return { statistics, blocks: blocks.items, tasks, disputes: disputes ?? EMPTY_PAGE, extrinsics, rules };
}

/** A block arrived: most of the page follows at once from its summary, the rest a moment later. */
function watch(context) {
  context.onBlock((summary) => {
    if (!context.data || (summary && summary.skipped)) return context.reload();
    if (summary) context.data.blocks = mergeBlocks(context.data.blocks, [summary], STRIP_BLOCKS);
    context.draw();
    const wait = context.lastFullLoad + FULL_RELOAD_MS - performance.now();
    clearTimeout(context.fullReloadTimer);
    context.fullReloadTimer = setTimeout(() => context.reload(), Math.max(0, wait));
    return undefined;
  });
  context.onEnd(() => clearTimeout(context.fullReloadTimer));
}

/** The node's sync status. A clock offset takes precedence, because it causes other faults. */
function syncStatus(statistics) {
  const { clockOffset, blockMilliseconds } = statistics;
  if (Math.abs(clockOffset ?? 0) * 1000 > Math.max(blockMilliseconds ?? 0, 2000))
    return `this node's clock is ${format.duration(Math.abs(clockOffset) * 1000)} ${clockOffset > 0 ? "ahead" : "behind"}`;
  return coverage.findLag(statistics)?.word ?? "in sync";
}

function networkMetrics(statistics, chainHead) {
  const lag = finalityLag(chainHead);
  const lagNote = lag === null ? "" : lag === 0 ? "every block is final" : `${format.count(lag, "block")} behind`;
  const since = coverage.since(statistics.indexed?.from);
  const interval = statistics.blockMilliseconds;
  return ui.metrics([
    [
      "Best block",
      chainHead.best ? ui.block(chainHead.best.number) : "–",
      interval ? `one every ${format.duration(interval)}` : null,
    ],
    ["Finalized", chainHead.finalized ? ui.block(chainHead.finalized.number) : "–", lagNote],
    ["Pending", ui.number(statistics.pool), "extrinsics in the pool"],
    ["Peers", ui.number(statistics.peers), syncStatus(statistics)],
    [
      "Workers",
      [
        ui.number(statistics.workers.solver),
        h("span", { class: "dim" }, " + "),
        ui.number(statistics.workers.verifier),
      ],
      "solvers + verifiers",
    ],
    ["Validators", h("a", { href: "#/validators" }, ui.number(statistics.validators))],
    ["Paid to workers", ui.roundedAmount(statistics.paid), `for tasks and won disputes${since}`],
    ["Slashed", ui.roundedAmount(statistics.slashed), `for false claims and missed deadlines${since}`],
  ]);
}

function chainTotals(statistics, rules) {
  const upgrade = nextUpgrade(rules);
  return ui.facts(
    [
      ["issuance", ui.amount(statistics.issuance)],
      ["treasury", ui.amount(statistics.treasury)],
      ["accounts", ui.number(statistics.accounts)],
      ["extrinsics", coverage.withSince(ui.number(statistics.extrinsics), statistics.indexed?.from)],
      ["events", coverage.withSince(ui.number(statistics.events), statistics.indexed?.from)],
      [
        "index",
        statistics.indexed ? `to block ${format.grouped(Number(statistics.indexed.number))}` : "none on this node",
      ],
      statistics.sync.missingBlocks && [
        "older blocks",
        [ui.number(statistics.sync.missingBlocks), " still to download"],
      ],
      ["runtime", h("a", { href: "#/validators" }, "version ", activeRuntime(rules))],
      upgrade && ["runtime upgrade", ["version ", ui.number(upgrade.version), ", ", ui.deadline(upgrade.height)]],
    ],
    "columns",
  );
}

function statusLine(tasks) {
  const present = Object.keys(TASK_STATUS).filter((name) => Number(tasks[name]) > 0);
  if (!present.length) return null;
  const total = present.reduce((sum, name) => sum + Number(tasks[name]), 0);
  return [
    h(
      "div",
      { class: "stack", "aria-hidden": "true" },
      present.map((name) =>
        h("span", { class: `part ${name}`, key: name, style: { "flex-grow": String(tasks[name] / total) } }),
      ),
    ),
    h(
      "ul",
      { class: "legend" },
      present.map((name) =>
        h(
          "li",
          { key: name },
          h(
            "a",
            { href: ui.href("tasks", name) },
            h("span", { class: `swatch ${name}`, "aria-hidden": "true" }),
            format.words(name),
            h("span", { class: "num" }, ` ${format.grouped(tasks[name])}`),
          ),
        ),
      ),
    ),
  ];
}

function taskPanel(statistics, tasks) {
  if (tasks === null) return ui.section("Tasks", null, ui.noIndex("The list of tasks"));
  const empty = [
    h("span", {}, "No task has been submitted yet. Try "),
    h("span", { class: "mono-text" }, "solvent task submit examples/mnist.py"),
    h("span", {}, "."),
  ];
  return ui.section(
    "Tasks",
    h("a", { href: "#/tasks" }, "all tasks"),
    statusLine(statistics.tasks),
    ui.table("Newest tasks", taskColumns, tasks.items, {
      key: (task) => task.task,
      empty: coverage.emptyText(empty, statistics.indexed?.from),
    }),
  );
}

function extrinsicPanel(extrinsics) {
  if (extrinsics === null) return ui.section("Extrinsics", null, ui.noIndex("The list of extrinsics"));
  return ui.section(
    "Extrinsics",
    h("a", { href: "#/extrinsics" }, "all extrinsics"),
    ui.table("Newest extrinsics", extrinsicColumns, groupRows(extrinsics.items, heartbeatKey).slice(0, ROWS), {
      key: (extrinsic) => extrinsic.hash,
      empty: coverage.emptyText("No signed extrinsics yet.", extrinsics.indexedFrom),
    }),
  );
}

function view({ statistics, blocks, tasks, disputes, extrinsics, rules }, context) {
  const { chainHead } = context;
  return [
    ui.heading("Network", format.sanitize(statistics.chain, 60)),
    networkMetrics(statistics, chainHead),
    ui.section(`Last ${blocks.length} blocks`, stripLegend(), blockStrip(blocks, chainHead)),
    taskPanel(statistics, tasks),
    ui.section(
      "Disputes",
      h("a", { href: "#/disputes" }, "all disputes"),
      ui.table("Newest disputes", disputeColumns, disputes.items, {
        key: (dispute) => String(dispute.dispute),
        empty: coverage.emptyText("No disputes yet.", disputes.indexedFrom),
      }),
    ),
    extrinsicPanel(extrinsics),
    ui.section(
      "Blocks",
      h("a", { href: "#/blocks" }, "all blocks"),
      ui.table("Newest blocks", blockColumns(chainHead), blocks.slice(0, BLOCK_ROWS), { key: (block) => block.hash }),
    ),
    ui.section("Chain totals", null, chainTotals(statistics, rules)),
  ];
}

const stripLegend = () =>
  h(
    "ul",
    { class: "legend" },
    h("li", {}, h("span", { class: "swatch final", "aria-hidden": "true" }), "final"),
    h("li", {}, h("span", { class: "swatch unfinal", "aria-hidden": "true" }), "not final yet"),
    h("li", {}, "bar height: extrinsics"),
  );

export const overviewPage = {
  name: "overview",
  load,
  view,
  watch,
  title: () => "Overview",
  notFound: () => notFound("Network", ""),
};
