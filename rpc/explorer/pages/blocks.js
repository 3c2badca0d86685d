// Blocks: the list, and one block with its body, hooks and header.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { blockColumns, blockTime, callName, extrinsicColumns, isFinal, notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { eventList, renderRecord } from "../components/value.js";
import { chevron } from "../components/frame.js";
import * as coverage from "../components/coverage.js";

export const blocksPage = {
  name: "blocks",
  title: () => "Blocks",
  notFound: (id) => notFound("Block", id),
  load: (context) =>
    feedOf(
      context,
      "blocks",
      (cursor) => context.call("explorer_storedBlocks", { limit: 30, cursor }),
      (block) => block.hash,
    ).refresh(),
  watch: (context) => context.onBlock(() => context.reload()),
  view: (feed, context) => [
    ui.heading("Chain", "Blocks"),
    ui.section(
      "Newest first",
      null,
      ui.table("Blocks", blockColumns(context.chainHead), feed.items, { key: (block) => block.hash }),
      feed.button(context),
    ),
  ],
};

const asNumber = (id) => (/^#?\d+$/.test(id) ? Number(id.replace("#", "")) : id);

function blockHeading(block, context) {
  const number = Number(block.number);
  const isLast = context.chainHead.best && number >= context.chainHead.best.number;
  return ui.heading(
    "Block",
    [h("span", { class: "num" }, format.grouped(number))],
    isFinal(block, context.chainHead)
      ? ui.badge("finalized", "good", "final")
      : ui.badge("pending", "live", "not final"),
    h(
      "span",
      { class: "steps" },
      number > 0 ? chevron("prev", ui.href("block", number - 1), "Previous block") : null,
      isLast ? null : chevron("next", ui.href("block", number + 1), "Next block"),
    ),
  );
}

function digestItem(item) {
  if (item === null || typeof item !== "object") return format.sanitize(item, 700);
  const { kind, ...fields } = item;
  return [h("span", { class: "role" }, format.words(kind ?? "item")), renderRecord(fields)];
}

function summary(block) {
  return ui.facts([
    ["hash", ui.hash(block.hash, { copy: "block hash", full: true })],
    [
      "parent",
      Number(block.number) > 0
        ? ui.hash(block.parentHash, { to: ui.href("block", block.parentHash), copy: "parent hash", full: true })
        : h("span", { class: "dim" }, "none (genesis block)"),
    ],
    ["time", blockTime(block, { both: true })],
    ["author", block.author ? ui.account(block.author, { copy: true }) : h("span", { class: "dim" }, "none")],
    ["slot", ui.number(block.slot)],
    [
      "contents",
      [
        format.count(block.extrinsics, "extrinsic"),
        block.failed ? [", ", h("span", { class: "bad-text" }, `${block.failed} failed`)] : null,
        block.unexecuted ? null : `, ${format.count(block.events, "event")}`,
      ],
    ],
    [
      "weight",
      block.unexecuted
        ? h("span", { class: "dim" }, "unknown")
        : h(
            "span",
            { class: "num", title: `${format.grouped(block.weight)} ns on the reference core` },
            format.weight(block.weight),
          ),
    ],
    ["length", h("span", { class: "num" }, format.bytes(block.length))],
  ]);
}

const headerFacts = (header) =>
  ui.facts([
    ["state root", ui.hash(header.stateRoot, { copy: "state root", full: true })],
    ["extrinsics root", ui.hash(header.extrinsicsRoot, { copy: "extrinsics root", full: true })],
    [
      "digest",
      h(
        "ol",
        { class: "values" },
        (header.digest?.logs ?? []).map((item) => h("li", {}, digestItem(item))),
      ),
    ],
  ]);

/** A node without an index has no page for these calls, so their arguments are shown in place. */
const downloadedColumns = [
  {
    head: "Call",
    wide: true,
    cell: (item) => h("details", {}, h("summary", {}, callName(item)), renderRecord(item.arguments, item.pallet)),
  },
  extrinsicColumns.find((column) => column.head === "Signer"),
  { head: "Result", cell: () => h("span", { class: "dim" }, "unknown") },
  { head: "Extrinsic", hide: true, cell: (item) => ui.hash(item.hash, { copy: "extrinsic hash" }) },
];

const downloadedView = (block, context) => [
  blockHeading(block, context),
  summary(block),
  ui.section(
    "Extrinsics",
    "downloaded after a warp sync, not executed",
    ui.table("Extrinsics", downloadedColumns, block.unexecuted.body, { key: (item) => item.hash }),
    coverage.missingNote("results, fees and events", block.unexecuted.indexedFrom),
  ),
  ui.section("Header", null, headerFacts(block.header)),
];

function view(block, context) {
  if (block.unexecuted) return downloadedView(block, context);
  const signed = block.body.filter((item) => item.signer !== null);
  const inherent = block.body.filter((item) => item.signer === null);
  const columns = extrinsicColumns.filter((column) => !["Block", "Age"].includes(column.head));
  return [
    blockHeading(block, context),
    summary(block),
    ui.section(
      "Extrinsics",
      format.count(signed.length, "signed", "signed"),
      ui.table("Signed extrinsics", columns, signed, {
        key: (item) => item.hash,
        empty: "This block has no signed extrinsics.",
      }),
    ),
    inherent.length
      ? ui.section(
          "Inherents",
          null,
          ui.table(
            "Inherents",
            columns.filter((column) => ["Call", "Result", "Extrinsic"].includes(column.head)),
            inherent,
            { key: (item) => item.hash },
          ),
        )
      : null,
    ui.section(
      "Hook events",
      "emitted during block initialization and finalization",
      eventList(block.hooks, "None in this block."),
    ),
    ui.section("Header", null, headerFacts(block.header)),
  ].filter(Boolean);
}

export const blockPage = {
  name: "block",
  title: (block) => `Block ${Number(block.number)}`,
  notFound: (id) =>
    notFound("Block", id, "The block does not exist yet, is on an abandoned fork, or was pruned from this node."),
  load: (context, id) => context.call("explorer_block", [asNumber(id)]),
  watch: (context) =>
    context.onBlock(() => (context.data && !context.data.finalized ? context.reload() : context.draw())),
  view,
};
