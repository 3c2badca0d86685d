// The program page: a task's operator graph, in execution order.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { PAGE_ROWS, pager } from "../components/pager.js";
import { notFound } from "../components/tables.js";
import { decimalOf } from "../lib/scalar.js";

const LISTS = ["nodes", "inputs", "state", "metrics"];

const typeText = (tensor) =>
  format.sanitize(tensor.dtype, 10) + (tensor.shape?.length ? `[${tensor.shape.join(", ")}]` : "");
const type = (tensor) => h("span", { class: "num" }, typeText(tensor));
const valueName = (number) => h("span", { class: "num value-name" }, `v${number}`);

/** Show an attribute as a float if it is the bit pattern of about 1e-9 to 1e9. No size or code is that large. */
function attribute(text) {
  const bits = Number(text);
  const size = bits & 0x7fffffff;
  if (bits < 2 ** 28 || size < 0x30000000 || size > 0x4f000000) return text;
  return decimalOf(`0x${bits.toString(16)}`, "f32");
}

/** An operator's attributes are integers in the order that its definition names them. */
function attributes(values) {
  const items = (Array.isArray(values) ? values : Object.values(values ?? {})).map(attribute);
  return items.length ? h("span", { class: "dim num" }, format.sanitize(items.join(", "), 80)) : null;
}

const nodeColumns = (maximum) => [
  { head: "Node", num: true, cell: (node) => ui.number(node.node) },
  { head: "Operator", cell: (node) => h("strong", {}, format.words(node.op)) },
  { head: "Inputs", cell: (node) => node.inputs.map((item, index) => [index ? " " : "", valueName(item)]) },
  {
    head: "Outputs",
    cell: (node) => node.outputs.map((item, index) => [index ? ", " : "", valueName(item.value), " ", type(item)]),
  },
  { head: "Attributes", hide: true, cell: (node) => attributes(node.attributes) ?? h("span", { class: "dim" }, "–") },
  {
    head: "Operations",
    cell: (node) =>
      h(
        "span",
        { class: "progress" },
        h(
          "span",
          { class: "meter", "aria-hidden": "true" },
          h("span", { style: { width: `${maximum ? (100 * Number(node.gas)) / maximum : 0}%` } }),
        ),
        h("span", { class: "num", title: `${format.grouped(node.gas)} scalar operations` }, format.compact(node.gas)),
      ),
  },
];

const inputColumns = [
  { head: "Value", cell: (input) => valueName(input.value) },
  { head: "Kind", cell: (input) => ui.role(input.kind) },
  { head: "Name", cell: (input) => h("bdi", {}, format.sanitize(input.name, 80)) },
  { head: "Type", cell: type },
];

const outputTable = (caption, rows) =>
  ui.table(
    caption,
    [
      { head: "Name", cell: (output) => h("bdi", {}, format.sanitize(output.name, 80)) },
      { head: "Value", cell: (output) => valueName(output.value) },
    ],
    rows,
    { empty: "None." },
  );

/** Load the page of each list that the reader has turned to. One call answers for all lists at the same offset. */
async function load(context, id) {
  const offsets = Object.fromEntries(LISTS.map((list) => [list, context.state[list] ?? 0]));
  const asked = [...new Set(Object.values(offsets))];
  const pages = await Promise.all(asked.map((offset) => context.call("tasks_program", [id, offset, PAGE_ROWS])));
  if (pages.includes(null)) return null;
  const lists = LISTS.map((list) => [list, pages[asked.indexOf(offsets[list])][list]]);
  return { ...Object.fromEntries(lists), totals: pages[0].totals, offsets };
}

function view(program, context, id) {
  const { totals } = program;
  const maximum = Math.max(...program.nodes.map((node) => Number(node.gas)), 1);
  const pagerOf = (list) =>
    pager(list, program.offsets[list], totals[list], (offset) => {
      context.state[list] = offset;
      context.reload();
    });
  return [
    ui.heading("Program", ui.hash(id, { copy: "program hash" })),
    ui.metrics([
      ["Nodes", ui.number(totals.nodes)],
      ["Inputs", ui.number(totals.inputs)],
      ["State tensors", ui.number(totals.state)],
      [
        "Work per step",
        h("span", { class: "num", title: format.grouped(totals.gas) }, format.compact(totals.gas)),
        "scalar operations",
      ],
    ]),
    ui.section("Nodes", "in execution order", pagerOf("nodes"), ui.table("Nodes", nodeColumns(maximum), program.nodes)),
    ui.section("Inputs", null, pagerOf("inputs"), ui.table("Inputs", inputColumns, program.inputs, { empty: "None." })),
    h(
      "div",
      { class: "halves" },
      ui.section("Next state", null, pagerOf("state"), outputTable("Next state", program.state)),
      ui.section("Metrics", null, pagerOf("metrics"), outputTable("Metrics", program.metrics)),
    ),
  ];
}

export const programPage = {
  name: "program",
  title: (program, id) => `Program ${format.shortHash(id)}`,
  notFound: (id) => notFound("Program", id),
  load,
  view,
};
