// The bisection of a dispute: each level is a Merkle tree, and each row expands one node into its descendants. The
// cone is the subtree; the bright line is the path of the claim that is still in dispute; what lies left of it is agreed.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { LEVEL } from "../lib/labels.js";

const WIDTH = 1000;
const LEVELS_PER_REVEAL = 6;
const HEIGHT = 100;
const CELLS_TOP = 80;
const CELLS_END = 94;
const MAX_CELLS = 96;

/** The levels of the bisection that the moves in `seen` have reached, each with its rows. */
export function visibleLevels(dispute, seen) {
  const played = dispute.moves.filter((move) => seen.has(move.number));
  const levels = [];
  for (const level of dispute.levels) {
    const own = played.filter((move) => level.moves.includes(move.number));
    const isEntered = own.length > 0 || played.at(-1)?.after?.level === level.level;
    if (!isEntered) break;
    const isDone = level.leaf !== null && level.moves.every((number) => seen.has(number));
    levels.push({
      ...level,
      isDone,
      rows: rowsOf(level, own, dispute),
      opened: own.find((move) => move.kind.endsWith("Root")) ?? null,
    });
  }
  return levels;
}

function rowsOf(level, moves, dispute) {
  const rows = [];
  for (const move of moves) {
    const last = rows.at(-1);
    if (move.kind === "Reveal")
      rows.push({
        kind: "nodes",
        count: move.details.nodes.length,
        nodes: move.details.nodes,
        range: move.before,
        by: [move],
        chosen: null,
      });
    else if (move.kind === "Select" && last?.kind === "nodes")
      Object.assign(last, { chosen: move.details.position, hash: move.details.node, by: [...last.by, move] });
    else if (move.kind === "PostChunk")
      rows.push({ kind: "elements", count: null, bytes: move.details.bytes, by: [move], chosen: null });
    else if (move.kind === "SelectElement" && last?.kind === "elements") {
      const size = Math.max(1, (move.details.bits.length - 2) / 2);
      Object.assign(last, {
        chosen: move.details.element,
        count: Math.floor(last.bytes / size),
        bits: move.details.bits,
        by: [...last.by, move],
      });
    } else if (move.kind === "PostGroup") rows.push(groupRow(move, dispute.leaf));
    else if (move.kind === "SelectOperand" && last?.kind === "operations")
      rows.push({ kind: "operands", count: last.operands, chosen: move.details.operand, by: [move] });
    else if (["OpenOperand", "OpenValue"].includes(move.kind))
      rows.push({ kind: "opening", count: 1, chosen: 0, by: [move], tensor: move.details.tensor });
  }
  return rows;
}

function groupRow(move, leaf) {
  const operations = leaf?.instructions.length || null;
  const disputedIndex = leaf?.instructions.findIndex((instruction) => instruction.disputed) ?? -1;
  return {
    kind: "operations",
    count: operations,
    operands: move.details.operands.length,
    chosen: leaf?.kind === "group" && disputedIndex >= 0 ? disputedIndex : null,
    // The recipe numbers its operations across all groups.
    number: leaf?.instructions[disputedIndex]?.operation,
    by: [move],
  };
}

// --- geometry

const centre = (chosen, count) => (WIDTH * (chosen + 0.5)) / count;

function cells({ count, chosen }) {
  if (count <= MAX_CELLS) {
    const pitch = WIDTH / count;
    const gap = Math.min(3, pitch / 6);
    return Array.from({ length: count }, (_, index) =>
      svg("rect", {
        class: cellClass(index, chosen),
        x: (index * pitch + gap / 2).toFixed(2),
        y: CELLS_TOP,
        width: (pitch - gap).toFixed(2),
        height: CELLS_END - CELLS_TOP,
      }),
    );
  }
  if (chosen === null)
    return [svg("rect", { class: "cell unknown", x: 0, y: CELLS_TOP, width: WIDTH, height: CELLS_END - CELLS_TOP })];
  const x = centre(chosen, count);
  const half = Math.max(2, WIDTH / count / 2);
  return [
    svg("rect", {
      class: "cell agreed",
      x: 0,
      y: CELLS_TOP,
      width: Math.max(0, x - half - 1),
      height: CELLS_END - CELLS_TOP,
    }),
    svg("rect", {
      class: "cell unknown",
      x: x + half + 1,
      y: CELLS_TOP,
      width: Math.max(0, WIDTH - x - half - 1),
      height: CELLS_END - CELLS_TOP,
    }),
    svg("rect", { class: "cell chosen", x: x - half, y: CELLS_TOP, width: 2 * half, height: CELLS_END - CELLS_TOP }),
  ];
}

const cellClass = (index, chosen) =>
  `cell ${chosen === null ? "unknown" : index < chosen ? "agreed" : index === chosen ? "chosen" : "unknown"}`;

/** One opened node: the cone from where the claim stood to its descendants, and the path to the chosen one. */
function expandedNode(row, x) {
  const next = row.chosen === null ? null : centre(row.chosen, row.count);
  const label =
    row.chosen === null
      ? `${row.count} nodes, none chosen yet`
      : `${row.count} nodes; number ${row.chosen} is disputed, and those before it are agreed`;
  return svg(
    "svg",
    { class: "fan", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
    svg("polygon", { class: "cone", points: `${x},0 ${WIDTH},${CELLS_TOP - 3} 0,${CELLS_TOP - 3}` }),
    cells(row),
    next === null
      ? null
      : [
          svg("path", { class: "path", d: `M${x} 0L${next} ${CELLS_TOP}` }),
          svg("path", { class: "path", d: `M${next} ${CELLS_END}L${next} ${HEIGHT}` }),
        ],
  );
}

const verticalPath = (x, kind = "") =>
  svg(
    "svg",
    { class: `through ${kind}`, viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("path", { class: "path", d: `M${x} 0V${HEIGHT}` }),
  );

// --- labels

const rangeText = (first, last) =>
  first === last ? `leaf ${format.grouped(first)}` : `leaves ${format.grouped(first)} – ${format.grouped(last)}`;

function rangeOf(row) {
  const height = Math.max(0, row.range.height - LEVELS_PER_REVEAL);
  const size = 2 ** height;
  const first = row.range.first + row.chosen * size;
  return { first, last: Math.min(first + size, row.range.width) - 1 };
}

function leftText(row) {
  if (row.kind === "nodes")
    return [
      h("strong", {}, format.count(row.count, "node")),
      h("span", {}, `over ${rangeText(row.range.first, row.range.last)}`),
    ];
  if (row.kind === "elements")
    return [
      h("strong", {}, row.count === null ? format.bytes(row.bytes) : format.count(row.count, "element")),
      h("span", {}, "of the posted chunk"),
    ];
  if (row.kind === "operations")
    return [
      h("strong", {}, row.count === null ? "a group" : format.count(row.count, "operation")),
      h("span", {}, `of the recipe, ${format.count(row.operands, "operand")}`),
    ];
  if (row.kind === "operands")
    return [h("strong", {}, format.count(row.count, "operand")), h("span", {}, "that the group loads")];
  return [h("strong", {}, "opened"), h("span", {}, "with a Merkle proof")];
}

function rightText(row) {
  if (row.kind === "opening") return [ui.hash(row.tensor, { copy: "root" })];
  if (row.chosen === null)
    return [h("span", { class: "dim" }, row.kind === "operations" ? "to be executed on chain" : "not chosen yet")];
  if (row.kind === "nodes") {
    const { first, last } = rangeOf(row);
    return [h("strong", {}, `→ ${rangeText(first, last)}`), ui.hash(row.hash, { copy: "node" })];
  }
  const name = { elements: "element", operations: "operation", operands: "operand" }[row.kind];
  return [
    h("strong", {}, `→ ${name} ${format.grouped(row.number ?? row.chosen)}`),
    row.bits ? h("span", { class: "mono" }, format.sanitize(row.bits, 20)) : null,
  ];
}

const moveText = (move, parties) =>
  h(
    "a",
    {
      class: `move-chip ${move.mover}`,
      href: ui.href("extrinsic", move.extrinsic),
      title: `${format.words(move.kind)}, move ${move.number} in block ${Number(move.block)}`,
    },
    h("span", {}, parties[move.mover]),
    h("span", { class: "num dim" }, `${format.words(move.kind)}, ${format.bytes(move.bytes)}`),
  );

// --- rows

function moveRow(row, x, parties, key) {
  return h(
    "div",
    { class: "bisection-row", key },
    h("div", { class: "bisection-row-left" }, leftText(row)),
    row.count === null ? verticalPath(x, "fan") : expandedNode(row, x),
    h(
      "div",
      { class: "bisection-row-right" },
      rightText(row),
      h(
        "div",
        { class: "moves" },
        row.by.map((move) => moveText(move, parties)),
      ),
    ),
  );
}

const levelHeader = (level, x, index, parties) =>
  h(
    "div",
    { class: "bisection-row head", key: `head-${index}` },
    h(
      "div",
      { class: "bisection-row-left" },
      h("h3", {}, LEVEL[level.level] ?? format.words(level.level)),
      h("span", {}, format.sanitize(level.label, 80)),
    ),
    verticalPath(x, "stem"),
    h(
      "div",
      { class: "bisection-row-right" },
      h("strong", {}, format.count(level.width, "leaf", "leaves")),
      level.root ? h("span", {}, "root ", ui.hash(level.root, { copy: "root" })) : null,
      level.opened ? h("div", { class: "moves" }, moveText(level.opened, parties)) : null,
    ),
  );

const leafRow = (level, x, index) =>
  h(
    "div",
    { class: "bisection-row end", key: `leaf-${index}` },
    h(
      "div",
      { class: "bisection-row-left" },
      level.width === 1 ? h("span", { class: "dim" }, "single-leaf tree") : null,
    ),
    h("div", { class: "through" }, verticalPath(x), h("span", { class: "landing", style: { left: `${x / 10}%` } })),
    h(
      "div",
      { class: "bisection-row-right" },
      h("strong", {}, level.leafLabel ? format.sanitize(level.leafLabel, 80) : `leaf ${level.leaf}`),
    ),
  );

const finalRow = (x) =>
  h(
    "div",
    { class: "bisection-row final", key: "end" },
    h("div", {}),
    h("div", { class: "through" }, h("span", { class: "landing", style: { left: `${x / 10}%` } })),
    h("div", {}),
  );

/** Draw the bisection. `parties` has the two names; `seen` holds the numbers of the moves to draw. */
export function bisectionDiagram(dispute, seen, parties) {
  const levels = visibleLevels(dispute, seen);
  if (!levels.length)
    return h("p", { class: "empty" }, "No moves yet. The defender must post the Merkle root of the segment's states.");
  let x = WIDTH / 2;
  const parts = [];
  levels.forEach((level, index) => {
    parts.push(levelHeader(level, x, index, parties));
    level.rows.forEach((row, number) => {
      parts.push(moveRow(row, x, parties, `row-${index}-${number}`));
      if (row.chosen !== null && row.count) x = centre(row.chosen, row.count);
    });
    const last = level.rows.at(-1);
    if (
      index === levels.length - 1 &&
      ["operations", "operands", "opening"].includes(last?.kind) &&
      last.chosen !== null
    )
      parts.push(finalRow(x));
    if (level.isDone && !level.rows.some((row) => ["elements", "operations", "opening"].includes(row.kind)))
      parts.push(leafRow(level, x, index));
  });
  return h("div", { class: "bisection" }, parts);
}

/** The number of candidates for a level's leaf. Some trees have an extra leaf, for the start or the next state. */
function choicesOf({ level, leaf, width }) {
  if (level === "segment" && leaf > 0) return [width - 1, "steps"];
  if (level === "step" && leaf < width - 1) return [width - 1, "values"];
  if (level === "tensor") return [width, "chunks"];
  if (level === "state") return [width, "tensors"];
  return [0, ""]; // the label of a group has its count
}

/** The path in one line: "step 3 (one of 9 steps) › value 31 (one of 74 values) › chunk 0, element 17". */
export function bisectionBreadcrumbs(dispute) {
  const item = (level) => {
    const [count, noun] = choicesOf(level);
    return h(
      "li",
      { key: level.level },
      h("span", {}, format.sanitize(level.leafLabel ?? `${level.level} ${level.leaf}`, 60)),
      count > 1 ? h("span", { class: "num dim" }, ` (one of ${format.grouped(count)} ${noun})`) : null,
    );
  };
  return h("ol", { class: "trail" }, dispute.levels.filter((level) => level.leaf !== null).map(item));
}
