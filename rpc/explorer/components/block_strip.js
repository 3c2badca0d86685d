// Recent blocks as bars: height shows extrinsics, fill shows finality, and a mark shows a failed extrinsic.

import { svg, h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { isFinal } from "./tables.js";
import * as coverage from "./coverage.js";

const HEIGHT = 56;
const PITCH = 12;
const MAX_BARS = 60;

const barHeight = (extrinsics, maximum) => 4 + (HEIGHT - 10) * Math.sqrt(extrinsics / Math.max(4, maximum));

export function blockStrip(blocks, chainHead) {
  if (!blocks.length) return h("p", { class: "empty" }, coverage.emptyText("No block yet."));
  const maximum = Math.max(...blocks.map((block) => Number(block.extrinsics)));
  const shown = [...blocks].reverse();
  const bars = shown.map((block, index) => bar(block, MAX_BARS - shown.length + index, maximum, chainHead));
  return svg(
    "svg",
    {
      class: "strip",
      viewBox: `0 0 ${MAX_BARS * PITCH} ${HEIGHT}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": label(blocks, chainHead),
    },
    bars,
  );
}

function bar(block, index, maximum, chainHead) {
  const height = barHeight(Number(block.extrinsics), maximum);
  const final = isFinal(block, chainHead);
  const text = `Block ${format.grouped(Number(block.number))}: ${format.count(block.extrinsics, "extrinsic")}${block.failed ? `, ${block.failed} failed` : ""}, ${final ? "final" : "not final"}`;
  return svg(
    "a",
    { href: ui.href("block", Number(block.number)), key: block.hash, tabindex: -1, "aria-label": text },
    svg("title", {}, text),
    svg("rect", { class: "hit", x: index * PITCH, y: 0, width: PITCH, height: HEIGHT }),
    svg("rect", {
      class: final ? "bar final" : "bar",
      x: index * PITCH + 2,
      y: HEIGHT - height,
      width: PITCH - 4,
      height,
    }),
    block.failed
      ? svg("rect", { class: "bar failed", x: index * PITCH + 2, y: HEIGHT - height, width: PITCH - 4, height: 3 })
      : null,
  );
}

function label(blocks, chainHead) {
  const pending = blocks.filter((block) => !isFinal(block, chainHead)).length;
  return `The last ${blocks.length} blocks, up to ${Number(blocks[0].number)}; ${pending || "none"} of them not yet final.`;
}
