// Placements: their contents, the holders' receipts, and their progress.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { progressTrack } from "./progress_track.js";
import { DEMAND_STATUS, PLACEMENT_STATUS } from "../lib/labels.js";
import * as coverage from "./coverage.js";

const openingTime = ({ opened, indexedFrom }) =>
  Number(indexedFrom) ? coverage.before(indexedFrom) : ui.time(opened.time);

/** What a placement holds of its task. */
export const contentsOf = ({ segment, isModel }) =>
  segment === null ? "data" : isModel ? "model" : `checkpoint before segment ${segment}`;

export const receiptCount = (placement) => placement.seats.filter((seat) => seat.signed).length;

/** "2 of 3", or "5" where no more are needed. */
const receiptProgress = (placement) => [
  receiptCount(placement),
  receiptCount(placement) < placement.needed && placement.status !== "released"
    ? h("span", { class: "dim" }, ` of ${placement.needed}`)
    : null,
];

/** The committee as a row of seats, filled where their holder has signed. */
export const committeeSeats = (placement) =>
  h(
    "span",
    { class: "seats" },
    placement.seats.map((seat) => h("i", { class: seat.signed ? "seat signed" : "seat" })),
    h("span", { class: "num" }, receiptProgress(placement)),
  );

export const placementBadge = (placement) => ui.enumBadge(PLACEMENT_STATUS, placement.status);

export const placementColumns = [
  {
    head: "Contents",
    cell: (placement) => h("a", { href: ui.href("placement", placement.placement) }, contentsOf(placement)),
  },
  { head: "Task", hide: true, cell: (placement) => ui.task(placement.task) },
  { head: "Status", cell: placementBadge },
  { head: "Receipts", cell: committeeSeats },
  { head: "Size", num: true, cell: (placement) => h("span", { class: "num" }, format.bytes(placement.size)) },
  {
    head: "Fees",
    num: true,
    hide: true,
    cell: (placement) => ui.roundedAmount(Number(placement.pot) ? placement.pot : null),
  },
  { head: "Opened", cell: (placement) => openingTime(placement) },
];

/** The stages of a placement: opened, committee drawn, available, released. */
export function placementTrack(placement) {
  const signed = receiptCount(placement);
  const isOver = placement.status === "released";
  const isPlaced = isOver || placement.status === "placed" || placement.status === "lost";
  const receipts = [receiptProgress(placement), signed === 1 && placement.needed === 1 ? " receipt" : " receipts"];
  return progressTrack("Placement progress", [
    { name: "Opened", state: "done", note: openingTime(placement) },
    {
      name: "Committee",
      state: placement.status === "drawing" ? "now" : "done",
      note: placement.status === "drawing" ? "waiting for the beacon" : format.count(placement.seats.length, "node"),
    },
    placement.status === "failed"
      ? { name: "Not available", state: "bad", note: "too few receipts" }
      : {
          name: "Available",
          state: isPlaced ? "done" : placement.status === "placing" ? "now" : "todo",
          note: placement.deadline
            ? [receipts, ", until ", ui.deadline(placement.deadline)]
            : placement.seats.length
              ? receipts
              : null,
        },
    placement.status === "lost" ? { name: "Lost", state: "bad", note: "too few receipts remain" } : null,
    {
      name: "Released",
      state: isOver ? "done" : "todo",
      note: isOver || placement.isModel ? null : "by the task's end",
    },
  ]);
}

export const isDemandOpen = (demand) => demand.status === "asked" || demand.status === "placing";

export const demandColumns = [
  { head: "Checkpoint before", cell: (demand) => ["segment ", ui.number(demand.segment)] },
  { head: "Task", hide: true, cell: (demand) => ui.task(demand.task) },
  {
    head: "Outcome",
    cell: (demand) => [
      ui.enumBadge(DEMAND_STATUS, demand.status),
      isDemandOpen(demand) ? [" until ", ui.deadline(demand.deadline)] : null,
    ],
  },
  {
    head: "Demanded by",
    cell: (demand) => [
      ui.account(demand.demander),
      demand.byVerifier ? h("span", { class: "dim" }, " (auditing this segment)") : null,
    ],
  },
  {
    head: "Receipts",
    hide: true,
    cell: (demand) =>
      demand.placement
        ? h(
            "a",
            { href: ui.href("placement", demand.placement.placement), class: "plain" },
            committeeSeats(demand.placement),
          )
        : h("span", { class: "dim" }, "–"),
  },
  { head: "Opened", cell: (demand) => openingTime(demand) },
];
