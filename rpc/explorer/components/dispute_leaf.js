// The end of a dispute: the operation that the chain executed, both results side by side, and the recipe around it.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { bitField, decimalOf, formula, opcodeTypes, scalar } from "../lib/scalar.js";

const CONTEXT_OPERATIONS = 4;

/** The location of the leaf: "step 97 · value 31 = matmul f32[128, 10] · element 17". */
function locationText(leaf, operation) {
  const parts = [];
  if (leaf.step) parts.push(`step ${format.grouped(leaf.step)}`);
  if (leaf.operator && leaf.kind !== "pack")
    parts.push(
      `value ${leaf.value} = ${format.words(leaf.operator)}${leaf.dtype ? ` ${leaf.dtype}[${(leaf.shape ?? []).join(", ")}]` : ""}`,
      `element ${format.grouped(leaf.element)}`,
    );
  if (leaf.group !== null) parts.push(`group ${leaf.group} of ${leaf.groups}`);
  if (operation) parts.push(`operation ${format.grouped(operation.operation)}`);
  return parts.join(" · ");
}

function sourceText(source) {
  if (source.kind === "register") return `register ${source.register}`;
  const where = `${format.sanitize(source.space, 20)} ${format.sanitize(source.name || source.tensor, 60)}`;
  return source.kind === "load_at"
    ? `${where} [from ${format.grouped(source.element)} plus register ${source.register}]`
    : `${where} [${format.grouped(source.element)}]`;
}

function equation(operation) {
  const kinds = opcodeTypes(operation.opcode);
  const operands = operation.operands ?? [];
  return h(
    "p",
    { class: "equation" },
    formula(operation.opcode, operation.sources.length, (index) =>
      h(
        "span",
        { class: "term", title: operands[index] ?? null },
        decimalOf(operands[index], kinds.source(index) ?? (operands[index]?.length > 10 ? "f64" : "f32")) ??
          `r${operation.sources[index].register ?? "?"}`,
      ),
    ),
  );
}

function operandTable(operation) {
  const kinds = opcodeTypes(operation.opcode);
  const rows = operation.sources.map((source, index) => ({ source, index, bits: operation.operands?.[index] ?? null }));
  return ui.table(
    "Operands of the operation",
    [
      { head: "Operand", cell: (row) => "abcdefg"[row.index] ?? String(row.index) },
      { head: "From", cell: (row) => h("bdi", {}, sourceText(row.source)) },
      {
        head: "Decimal",
        num: true,
        cell: (row) => h("span", { class: "num" }, decimalOf(row.bits, kinds.source(row.index)) ?? "–"),
      },
      { head: "Bits", num: true, cell: (row) => h("span", { class: "mono" }, row.bits ?? "–") },
    ],
    rows,
  );
}

/** One side's result, in decimal, hexadecimal and binary. */
function resultCard(kind, who, bits, decimal, scalarKind, other) {
  return h(
    "div",
    { class: `answer ${kind}` },
    h("div", { class: "answer-who" }, who),
    h(
      "div",
      { class: "answer-number num" },
      decimal === null || decimal === undefined ? "–" : format.sanitize(decimal, 40).replace(/^-/, "−"),
    ),
    h(
      "div",
      { class: "answer-bits" },
      h("span", { class: "mono" }, format.sanitize(bits ?? "", 70)),
      bitField(bits, scalarKind, other),
    ),
  );
}

function resultComparison(leaf, parties, kind) {
  const differ = leaf.claimed !== leaf.computed;
  return h(
    "div",
    { class: "answers" },
    resultCard(
      differ ? "false" : "true",
      [parties.defender, " claims"],
      leaf.claimed,
      leaf.claimedDecimal,
      kind,
      differ ? leaf.computed : null,
    ),
    resultCard(
      "true",
      leaf.kind === "operand" ? "the committed tensor holds" : "the chain computes",
      leaf.computed,
      leaf.computedDecimal,
      kind,
      differ ? leaf.claimed : null,
    ),
  );
}

const FLAG = { true: "◆", false: "" };

function instructionColumns(leaf) {
  const text = (source, index, instruction) => {
    const bits = instruction.operands?.[index];
    const kind = opcodeTypes(instruction.opcode).source(index) ?? "f32";
    return [
      source.kind === "register"
        ? h("span", { class: "num" }, `r${source.register}`)
        : h("bdi", {}, sourceText(source)),
      bits ? h("span", { class: "dim num" }, ` ${decimalOf(bits, kind)}`) : null,
    ];
  };
  return [
    {
      head: "",
      cell: (instruction) =>
        h(
          "span",
          { class: "accent", title: instruction.disputed ? "the disputed operation" : null },
          FLAG[instruction.disputed],
        ),
    },
    { head: "No.", num: true, cell: (instruction) => ui.number(instruction.operation) },
    { head: "Operation", cell: (instruction) => h("strong", {}, format.words(instruction.opcode)) },
    {
      head: "Inputs",
      wide: true,
      cell: (instruction) =>
        instruction.sources.map((source, index) => [index ? ", " : "", text(source, index, instruction)]),
    },
    { head: "Output", cell: (instruction) => h("span", { class: "num" }, `r${instruction.destination}`) },
    {
      head: "Result",
      num: true,
      wide: true,
      cell: (instruction) =>
        instruction.result
          ? scalar(instruction.result, opcodeTypes(instruction.opcode).result ?? leaf.dtype ?? "f32")
          : "–",
    },
  ];
}

function recipeTables(leaf) {
  if (!leaf.instructions.length) return null;
  const disputedIndex = leaf.instructions.findIndex((instruction) => instruction.disputed);
  const around =
    disputedIndex < 0
      ? []
      : leaf.instructions.slice(
          Math.max(0, disputedIndex - CONTEXT_OPERATIONS),
          disputedIndex + CONTEXT_OPERATIONS + 1,
        );
  const columns = instructionColumns(leaf);
  const key = (instruction) => `${instruction.operation}${instruction.disputed ? " disputed" : ""}`;
  return [
    around.length
      ? [
          h("h3", {}, "Executed operations near the disputed one"),
          ui.table("Operations around the disputed one", columns, around, { key }),
        ]
      : null,
    h(
      "details",
      { class: "disclosure" },
      h("summary", {}, `All ${format.count(leaf.instructions.length, "operation")} executed on chain`),
      ui.table("All operations", columns, leaf.instructions, { key: (instruction) => `all ${key(instruction)}` }),
    ),
  ];
}

function registerTable(leaf) {
  const { before, claimed, computed } = leaf.registers;
  const numbers = [...new Set([before, claimed ?? [], computed ?? []].flat().map((entry) => entry.register))].sort(
    (a, b) => a - b,
  );
  if (!numbers.length) return null;
  const find = (list, number) => list?.find((entry) => entry.register === number);
  const cell = (entry) => (entry ? scalar(entry.bits, entry.kind, entry.decimal) : h("span", { class: "dim" }, "–"));
  return h(
    "details",
    { class: "disclosure" },
    h("summary", {}, "Registers before and after the group"),
    ui.table(
      "Registers",
      [
        {
          head: "Register",
          cell: (number) =>
            h(
              "span",
              { class: number === leaf.register ? "num bad-text" : "num" },
              `r${number}${number === leaf.register ? " differs" : ""}`,
            ),
        },
        { head: "Before, agreed", num: true, cell: (number) => cell(find(before, number)) },
        { head: "After, claimed", num: true, cell: (number) => cell(find(claimed, number)) },
        { head: "After, computed", num: true, cell: (number) => cell(find(computed, number)) },
      ],
      numbers,
    ),
  );
}

function operandList(leaf) {
  if (!leaf.operands.length) return null;
  const shown = leaf.operands.slice(0, 256);
  return h(
    "details",
    { class: "disclosure", open: leaf.kind === "operand" },
    h("summary", {}, `${format.count(leaf.operands.length, "operand")} that the defender posted`),
    ui.table(
      "Posted operands",
      [
        { head: "No.", num: true, cell: (operand) => ui.number(operand.operand) },
        { head: "Loaded from", cell: (operand) => h("bdi", {}, format.sanitize(operand.from, 80)) },
        {
          head: "Posted",
          num: true,
          cell: (operand) =>
            h(
              "span",
              { class: "scalar" },
              h("span", { class: "num" }, format.sanitize(operand.decimal ?? "", 40)),
              " ",
              h("span", { class: "mono dim" }, operand.posted),
            ),
        },
        {
          head: "Opened",
          num: true,
          cell: (operand) =>
            operand.opened
              ? h("span", { class: operand.opened === operand.posted ? "mono" : "mono bad-text" }, operand.opened)
              : h("span", { class: "dim" }, "–"),
        },
      ],
      shown,
    ),
  );
}

const timeoutText = (leaf) => [
  h("p", {}, "The dispute ended before it reached an operation: one party ran out of time."),
  leaf.step
    ? h("p", { class: "dim" }, `It had reached ${locationText({ ...leaf, group: leaf.group ?? null })}.`)
    : null,
];

function stateComparison(leaf, parties, evidence) {
  return [
    h(
      "p",
      {},
      "Both parties agree on every value of the step. They disagree on how the next state was assembled: ",
      h("bdi", {}, format.sanitize(evidence.operand, 100)),
      ".",
    ),
    h(
      "div",
      { class: "answers" },
      resultCard(
        leaf.claimed === leaf.computed ? "true" : "false",
        [parties.defender, "'s state holds"],
        leaf.claimed,
        "",
        null,
        null,
      ),
      resultCard("true", "the step computed", leaf.computed, "", null, null),
    ),
  ];
}

/** The panel below the bisection. `parties` has the names of the defender and the challenger. */
export function leafPanel(leaf, evidence, parties) {
  const operation = leaf.instructions.find((instruction) => instruction.disputed) ?? null;
  const kind =
    operation && leaf.kind === "group"
      ? (leaf.registers.computed?.find((entry) => entry.register === leaf.register)?.kind ??
        opcodeTypes(operation.opcode).result)
      : kindOfBits(leaf);
  const where = locationText(leaf, operation);
  const body =
    leaf.kind === "silence"
      ? timeoutText(leaf)
      : leaf.kind === "pack"
        ? stateComparison(leaf, parties, evidence)
        : [
            operation && leaf.kind === "group" ? equation(operation) : null,
            leaf.kind === "operand"
              ? h(
                  "p",
                  {},
                  "Both parties agree on every operation. They disagree on an operand: ",
                  h("strong", {}, h("bdi", {}, format.sanitize(evidence.operand, 100))),
                  ".",
                )
              : null,
            leaf.claimed || leaf.computed ? resultComparison(leaf, parties, kind) : null,
            operation && leaf.kind === "group" ? operandTable(operation) : null,
            recipeTables(leaf),
            operandList(leaf),
            registerTable(leaf),
          ];
  return h(
    "div",
    { class: "leaf" },
    where && leaf.kind !== "silence" ? h("p", { class: "leaf-where num" }, where) : null,
    body,
  );
}

function kindOfBits(leaf) {
  const bits = leaf.computed ?? leaf.claimed ?? "";
  if (bits.length === 18) return "f64";
  return ["i32", "u32", "f32"].includes(leaf.dtype) ? leaf.dtype : bits.length === 10 ? "f32" : null;
}
