// Placements: their contents, the holders' receipts, and their progress.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { track } from "./progress_track.js";
import { DEMAND_STATUS, PLACEMENT_STATUS } from "../lib/labels.js";

/** What a placement holds: "data of task 0x…", or "state before segment 3 of task 0x…". */
export const contentsOf = (one) => [
  one.segment === null ? "data of task " : ["checkpoint before segment ", p.number(one.segment), " of task "],
  p.task(one.task),
];

export const receiptsOf = (one) => one.seats.filter((seat) => seat.signed).length;

/** "2 of 3", or "5" where no more are needed. */
const enough = (one) => [
  receiptsOf(one),
  receiptsOf(one) < one.needed && one.status !== "released" ? h("span", { class: "dim" }, ` of ${one.needed}`) : null,
];

/** The committee as a row of seats, filled where their holder has signed. */
export const seats = (one) =>
  h(
    "span",
    { class: "seats" },
    one.seats.map((seat) => h("i", { class: seat.signed ? "seat signed" : "seat" })),
    h("span", { class: "num" }, enough(one)),
  );

export const placementBadge = (one) => p.wordBadge(PLACEMENT_STATUS, one.status);

export const placementColumns = [
  {
    head: "Contents",
    cell: (one) =>
      h(
        "a",
        { href: p.href("placement", one.placement) },
        one.segment === null ? "data" : `checkpoint before segment ${one.segment}`,
      ),
  },
  { head: "Task", hide: true, cell: (one) => p.task(one.task) },
  { head: "Status", cell: placementBadge },
  { head: "Receipts", cell: seats },
  { head: "Size", num: true, cell: (one) => h("span", { class: "num" }, f.bytes(one.size)) },
  { head: "Fees", num: true, hide: true, cell: (one) => p.rounded(one.pot) },
  { head: "Opened", cell: (one) => p.time(one.opened.time) },
];

/** The way of a placement: asked for, drawn, signed for, let go. */
export function placementTrack(one) {
  const signed = receiptsOf(one);
  const isOver = one.status === "released";
  const isPlaced = isOver || one.status === "placed" || one.status === "lost";
  const receipts = [enough(one), signed === 1 && one.needed === 1 ? " receipt" : " receipts"];
  return track("Placement progress", [
    { name: "Opened", state: "done", note: p.time(one.opened.time) },
    {
      name: "Committee",
      state: one.status === "drawing" ? "now" : "done",
      note: one.status === "drawing" ? "waiting for the beacon" : f.count(one.seats.length, "holder"),
    },
    one.status === "failed"
      ? { name: "Not available", state: "bad", note: "too few receipts" }
      : {
          name: "Available",
          state: isPlaced ? "done" : one.status === "placing" ? "now" : "todo",
          note: one.deadline ? [receipts, ", until ", p.until(one.deadline)] : one.seats.length ? receipts : null,
        },
    one.status === "lost" ? { name: "Lost", state: "bad", note: "too few holders remain" } : null,
    { name: "Released", state: isOver ? "done" : "todo", note: isOver ? "the task has ended" : "when the task ends" },
  ]);
}

export const demandColumns = [
  { head: "Checkpoint before", cell: (one) => ["segment ", p.number(one.segment)] },
  { head: "Task", hide: true, cell: (one) => p.task(one.task) },
  { head: "Outcome", cell: (one) => p.wordBadge(DEMAND_STATUS, one.status) },
  {
    head: "Demanded by",
    cell: (one) => [p.account(one.demander), one.byVerifier ? h("span", { class: "dim" }, " (auditing this segment)") : null],
  },
  {
    head: "Holders",
    hide: true,
    cell: (one) =>
      one.placement
        ? h("a", { href: p.href("placement", one.placement.placement), class: "plain" }, seats(one.placement))
        : h("span", { class: "dim" }, "–"),
  },
  { head: "Opened", cell: (one) => p.time(one.opened.time) },
];
