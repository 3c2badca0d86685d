// Referendum charts: the tally, the approval threshold at the current turnout, and the stages.

import { h, s } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { timeTo, when } from "../lib/clock.js";
import { track } from "./progress_track.js";
import { REFERENDUM_STATUS } from "../lib/labels.js";

const PARTS = 1_000_000_000;

export const isOpen = (one) => one.status === "voting";
const hasVotes = (one) => one.ayes !== "0" || one.nays !== "0";
const CARRIED = new Set(["passed", "enacted", "failed"]);

/** How it ended, or would if it ended as it stands. */
export function verdict(one) {
  if (!isOpen(one)) return p.wordBadge(REFERENDUM_STATUS, one.status);
  if (!hasVotes(one)) return p.badge("no votes", "plain", "no votes yet");
  return one.carried
    ? p.badge("carried", "good", "passing")
    : p.badge("not carried", "plain", "not passing");
}

/** Why the mark is where it is. */
export function whyNeeded(one) {
  if (one.threshold === "majority") return "Simple majority: it passes with more yes than no votes, at any turnout.";
  const turnout = `${f.percent(one.turnout, one.electorate)} of all tokens`;
  if (one.threshold === "approve") return `Supermajority to approve: the lower the turnout, the more yes votes are needed. Turnout is ${turnout}.`;
  return `Supermajority to reject, because the council is unanimous: the lower the turnout, the more no votes are needed. Turnout is ${turnout}.`;
}

/** Yes from the left, no from the right, and a mark at what is needed. */
export function ballotBar(one) {
  const [yes, needed] = [(100 * one.share) / PARTS, (100 * one.needed) / PARTS];
  const mark = f.percent(one.needed, PARTS);
  const label = hasVotes(one)
    ? `${f.percent(one.share, PARTS)} yes, ${mark} needed`
    : `No votes yet; ${mark} yes needed`;
  const side = (name, votes) =>
    h("span", {}, h("strong", {}, name), " ", h("span", { class: "dim" }, p.rounded(votes)));
  return h(
    "div",
    { class: `ballot ${isOpen(one) ? "open" : CARRIED.has(one.status) ? "carried" : "over"}` },
    h(
      "div",
      { class: "ballot-sides" },
      side(hasVotes(one) ? `Yes ${f.percent(one.share, PARTS)}` : "Yes", one.ayes),
      side("No", one.nays),
    ),
    h(
      "div",
      { class: "ballot-bar", role: "img", "aria-label": label },
      yes ? h("span", { class: "yes", style: { width: `${yes}%` } }) : null,
      hasVotes(one) && yes < 100 ? h("span", { class: "no", style: { width: `${100 - yes}%` } }) : null,
      h("span", { class: "mark-needed", style: { left: `${needed}%` } }),
    ),
    h(
      "div",
      { class: "ballot-scale", "aria-hidden": "true" },
      h("span", { style: { left: `clamp(0px, calc(${needed}% - 4em), calc(100% - 8em))` } }, `${mark} needed`),
    ),
  );
}

/** How long people can still vote, or what came of it. */
export const timeLeft = (one, clock) =>
  isOpen(one) ? h("strong", { class: "left" }, `${timeTo(clock, one.end)} left`) : when(clock, one.end);

const ENDED = {
  voting: ["Voting ends", "now"],
  rejected: ["Rejected", "done"],
  cancelled: ["Cancelled", "done"],
};
const EFFECT = {
  voting: ["Enactment", "todo"],
  passed: ["Enactment", "now"],
  enacted: ["Enacted", "done"],
  failed: ["Enactment failed", "bad"],
};

/** From the beginning of the vote to what comes of it. */
export function wayOf(one, clock) {
  const [end, endState] = ENDED[one.status] ?? ["Passed", "done"];
  const effect = EFFECT[one.status];
  return track("Referendum progress", [
    {
      name: one.origin === "council" ? "Started by the council" : "Started by a public proposal",
      state: "done",
      note: when(clock, one.begun),
    },
    { name: end, state: endState, note: when(clock, one.end) },
    effect && {
      name: effect[0],
      state: effect[1],
      note: [when(clock, one.effective), isOpen(one) ? ", if it passes" : null],
    },
  ]);
}

// --- the share that is needed, by turnout

const [WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [560, 240, 70, 14, 12, 50];
const ANCHORS = { 0: "start", 1: "end" };
const x = (turnout) => LEFT + (WIDTH - LEFT - RIGHT) * turnout;
const y = (share) => TOP + (HEIGHT - TOP - BOTTOM) * (1 - share);

/** What `democracy.needed_share` computes, for a turnout from 0 to 1. */
function neededAt(threshold, turnout) {
  if (threshold === "majority") return 0.5;
  const root = Math.sqrt(turnout);
  return threshold === "approve" ? 1 / (1 + root) : root / (1 + root);
}

/** All turnouts and shares: above the line a vote is carried, and the dot is where this one stands. */
export function quorumChart(one) {
  const places = Array.from({ length: 101 }, (_, place) => (place / 100) ** 2);
  const line = places.map((at) => `${x(at).toFixed(1)} ${y(neededAt(one.threshold, at)).toFixed(1)}`).join("L");
  const [turnout, share] = [Math.min(Number(one.turnout) / (Number(one.electorate) || 1), 1), one.share / PARTS];
  const percents = [0, 0.25, 0.5, 0.75, 1];
  const text = (kind, at, words) => s("text", { class: kind, ...at }, words);
  return h(
    "figure",
    { class: "chart quorum" },
    s(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        role: "img",
        "aria-label": `${f.percent(one.share, PARTS)} yes at a turnout of ${f.percent(one.turnout, one.electorate)}; ${f.percent(one.needed, PARTS)} needed`,
      },
      s("path", { class: "carries", d: `M${x(0)} ${y(1)}L${line}L${x(1)} ${y(1)}z` }),
      percents.map((at) => [
        s("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: y(at), y2: y(at) }),
        text("tick", { x: LEFT - 6, y: y(at) + 4, "text-anchor": "end" }, `${100 * at}\u202f%`),
        text("tick", { x: x(at), y: HEIGHT - 30, "text-anchor": ANCHORS[at] ?? "middle" }, `${100 * at}\u202f%`),
      ]),
      s("path", { class: "line", d: `M${line}` }),
      text("tick", { x: (LEFT + WIDTH - RIGHT) / 2, y: HEIGHT - 7, "text-anchor": "middle" }, "turnout (share of all tokens)"),
      text("tick label", { x: x(0.98), y: y(0.9), "text-anchor": "end" }, "passes"),
      text("tick label", { x: x(0.98), y: y(0.08), "text-anchor": "end" }, "fails"),
      hasVotes(one) ? s("circle", { class: "stand", cx: x(turnout), cy: y(share), r: 6 }) : null,
    ),
  );
}
