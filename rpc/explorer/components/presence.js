// When workers and validators were last seen, and a task's silent workers. The node decides; this formats it.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

/** Falling silent causes no event, so a task's page asks again after this many blocks. */
const RECHECK_BLOCKS = 10;

const PRESENCE = {
  active: ["good", "Its ask is open."],
  unknown: ["plain", "Its ask is open, but this chain cannot tell whether it is running."],
  absent: ["plain", "It has stopped, has missed an acceptance, or is overdue with the renewal of its lease."],
};

/** Call `handler` once in every `RECHECK_BLOCKS`. */
export function onRecheck(context, handler) {
  let checkedAt = context.chainHead.best?.number ?? 0;
  context.onBlock(() => {
    const best = context.chainHead.best?.number ?? 0;
    if (best < checkedAt + RECHECK_BLOCKS) return;
    checkedAt = best;
    handler();
  });
}

/** A worker's presence. An open ask shows nothing by itself: a development chain records no renewals. */
export const presenceOf = ({ presence, lastSeen: seen }) => (presence === "active" && !seen ? "unknown" : presence);

export function presenceBadge(worker) {
  const presence = presenceOf(worker);
  const [tone, title] = Object.hasOwn(PRESENCE, presence) ? PRESENCE[presence] : [];
  return h("span", { title }, ui.badge(presence, tone));
}

/** When a worker or validator was last seen. */
export function lastSeen({ lastSeen: moment }) {
  if (!moment) return h("span", { class: "dim" }, "unknown");
  return moment.time === null ? ["block ", ui.block(moment.block)] : ui.time(moment.time);
}

/** The column for these rows; none if the chain has seen none of them. */
export const lastSeenColumns = (rows) =>
  rows.some((row) => row.lastSeen) ? [{ head: "Last seen", cell: lastSeen }] : [];

/** The share of its due blocks that a validator has authored, rounded down. */
function dueBlocks({ dueBlocks: blocks }) {
  if (!blocks?.due) return h("span", { class: "dim" }, "none yet");
  const share = format.percent(Math.floor((100 * blocks.authored) / blocks.due), 100, 0);
  return h("span", { class: "num" }, share, h("span", { class: "dim" }, ` of ${format.grouped(blocks.due)}`));
}

/** The columns for these validators; none before the chain records their presence. */
export const validatorPresenceColumns = (rows) =>
  rows.some((row) => row.dueBlocks)
    ? [...lastSeenColumns(rows), { head: "Due blocks authored", num: true, cell: dueBlocks }]
    : [];

function describeOutlook({ outlook, role, secondsLeft }) {
  const timeLeft = secondsLeft < 90 ? "about a minute" : `about ${format.durationInWords(1000 * secondsLeft)}`;
  if (outlook === "replacement") {
    const when = secondsLeft ? `in ${timeLeft}` : "at the chain's next check";
    return [h("strong", {}, `replaced ${when}`), " if another is online."];
  }
  if (outlook === "no_other")
    return `no other ${format.words(role)} can take over now, and its deadline is in ${timeLeft}.`;
  return `it has until its deadline, in ${timeLeft}.`;
}

function describeSilence(silence) {
  const { block, time } = silence.since;
  return h(
    "p",
    { key: silence.account },
    `The ${format.words(silence.role)} `,
    ui.account(silence.account),
    " is absent (last seen: ",
    time === null ? ["block ", ui.block(block)] : format.localTime(time).slice(0, 16),
    "); ",
    describeOutlook(silence),
  );
}

/** The panel on the page of a task with silent workers. */
export function silencePanel({ silences }) {
  if (!silences?.length) return null;
  const title = silences.length === 1 ? "A worker is absent" : `${silences.length} workers are absent`;
  return ui.section(title, null, silences.map(describeSilence));
}
