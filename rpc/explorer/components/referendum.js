// Referendum charts: the tally, the approval threshold at the current turnout, and the stages.

import { h, svg } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { timeTo, relativeTime } from "../lib/clock.js";
import { progressTrack } from "./progress_track.js";
import { REFERENDUM_STATUS } from "../lib/labels.js";

const BILLION = 1_000_000_000;

export const isOpen = (referendum) => referendum.status === "voting";
const hasVotes = (referendum) => referendum.ayes !== "0" || referendum.nays !== "0";
const PASSED = new Set(["passed", "enacted", "failed"]);

/** A referendum's result or, while it is open, whether it is passing. */
export function referendumBadge(referendum) {
  if (!isOpen(referendum)) return ui.enumBadge(REFERENDUM_STATUS, referendum.status);
  if (!hasVotes(referendum)) return ui.badge("no votes", "plain", "no votes yet");
  return referendum.carried ? ui.badge("carried", "good", "passing") : ui.badge("not carried", "plain", "not passing");
}

/** Explain what a referendum needs to pass. */
export function thresholdText(referendum) {
  if (!Number(referendum.quorum)) return majorityText(referendum);
  const quorum = format.percent(referendum.quorum, referendum.electorate);
  return `${majorityText(referendum)} It also needs a quorum: ${quorum} of all tokens must vote yes, whatever their conviction.`;
}

/** The tokens that vote yes, compared with the quorum, if there is one. A majority fails without it. */
function quorumNote({ quorum, support }) {
  if (!Number(quorum)) return null;
  const lack = [ui.roundedAmount(support, "down"), " for yes, ", ui.roundedAmount(quorum, "up"), " needed."];
  return h(
    "p",
    { class: "dim small" },
    BigInt(support) < BigInt(quorum) ? ["Quorum not reached: ", lack] : "Quorum reached.",
  );
}

function majorityText(referendum) {
  if (referendum.threshold === "majority") return "Simple majority: it needs more yes than no votes.";
  const turnout = `${format.percent(referendum.turnout, referendum.electorate)} of all tokens`;
  if (referendum.threshold === "approve")
    return `Supermajority to approve: the lower the turnout, the more yes votes are needed. Turnout is ${turnout}.`;
  return `Supermajority to reject, because the council is unanimous: the lower the turnout, the more no votes are needed. Turnout is ${turnout}.`;
}

/** Yes from the left, no from the right, and a mark at what is needed. */
export function ballotBar(referendum) {
  const [yes, needed] = [(100 * referendum.share) / BILLION, (100 * referendum.needed) / BILLION];
  const mark = format.percent(referendum.needed, BILLION);
  const label = hasVotes(referendum)
    ? `${format.percent(referendum.share, BILLION)} yes, ${mark} needed`
    : `No votes yet; ${mark} yes needed`;
  const side = (name, votes) =>
    h("span", {}, h("strong", {}, name), " ", h("span", { class: "dim" }, ui.roundedAmount(votes)));
  return h(
    "div",
    { class: `ballot ${isOpen(referendum) ? "open" : PASSED.has(referendum.status) ? "carried" : "over"}` },
    h(
      "div",
      { class: "ballot-sides" },
      side(hasVotes(referendum) ? `Yes ${format.percent(referendum.share, BILLION)}` : "Yes", referendum.ayes),
      side("No", referendum.nays),
    ),
    h(
      "div",
      { class: "ballot-bar", role: "img", "aria-label": label },
      yes ? h("span", { class: "yes", style: { width: `${yes}%` } }) : null,
      hasVotes(referendum) && yes < 100 ? h("span", { class: "no", style: { width: `${100 - yes}%` } }) : null,
      h("span", { class: "mark-needed", style: { left: `${needed}%` } }),
    ),
    h(
      "div",
      { class: "ballot-scale", "aria-hidden": "true" },
      h("span", { style: { left: `clamp(0px, calc(${needed}% - 4em), calc(100% - 8em))` } }, `${mark} needed`),
    ),
    quorumNote(referendum),
  );
}

/** The time left to vote, or when voting ended. */
export const timeLeft = (referendum, clock) =>
  isOpen(referendum)
    ? h("strong", { class: "left" }, `${timeTo(clock, referendum.end)} left`)
    : relativeTime(clock, referendum.end);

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

/** The stages of a referendum, from its start to its enactment. */
export function referendumTrack(referendum, clock) {
  const [end, endState] = ENDED[referendum.status] ?? ["Passed", "done"];
  const effect = EFFECT[referendum.status];
  return progressTrack("Referendum progress", [
    {
      name: referendum.origin === "council" ? "Started by the council" : "Started by a public proposal",
      state: "done",
      note: relativeTime(clock, referendum.begun),
    },
    { name: end, state: endState, note: relativeTime(clock, referendum.end) },
    effect && {
      name: effect[0],
      state: effect[1],
      note: [relativeTime(clock, referendum.effective), isOpen(referendum) ? ", if it passes" : null],
    },
  ]);
}

// --- the share that is needed, by turnout

const WIDTH = 560;
const HEIGHT = 240;
const LEFT = 70;
const RIGHT = 14;
const TOP = 12;
const BOTTOM = 50;
const ANCHORS = { 0: "start", 1: "end" };
const x = (turnout) => LEFT + (WIDTH - LEFT - RIGHT) * turnout;
const y = (share) => TOP + (HEIGHT - TOP - BOTTOM) * (1 - share);

/** What `democracy.needed_share` computes, for a turnout from 0 to 1. */
function neededAt(threshold, turnout) {
  if (threshold === "majority") return 0.5;
  const root = Math.sqrt(turnout);
  return threshold === "approve" ? 1 / (1 + root) : root / (1 + root);
}

/** The approval threshold by turnout. A referendum has its majority above the line; the dot is its tally. */
export function quorumChart(referendum) {
  const turnouts = Array.from({ length: 101 }, (_, index) => (index / 100) ** 2);
  const line = turnouts
    .map((at) => `${x(at).toFixed(1)} ${y(neededAt(referendum.threshold, at)).toFixed(1)}`)
    .join("L");
  const [turnout, share] = [
    Math.min(Number(referendum.turnout) / (Number(referendum.electorate) || 1), 1),
    referendum.share / BILLION,
  ];
  const percents = [0, 0.25, 0.5, 0.75, 1];
  const text = (kind, at, words) => svg("text", { class: kind, ...at }, words);
  return h(
    "figure",
    { class: "chart quorum" },
    svg(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        role: "img",
        "aria-label": `${format.percent(referendum.share, BILLION)} yes at a turnout of ${format.percent(referendum.turnout, referendum.electorate)}; ${format.percent(referendum.needed, BILLION)} needed`,
      },
      svg("path", { class: "pass-region", d: `M${x(0)} ${y(1)}L${line}L${x(1)} ${y(1)}z` }),
      percents.map((at) => [
        svg("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: y(at), y2: y(at) }),
        text("tick", { x: LEFT - 6, y: y(at) + 4, "text-anchor": "end" }, `${100 * at}\u202f%`),
        text("tick", { x: x(at), y: HEIGHT - 30, "text-anchor": ANCHORS[at] ?? "middle" }, `${100 * at}\u202f%`),
      ]),
      svg("path", { class: "line", d: `M${line}` }),
      text(
        "tick",
        { x: (LEFT + WIDTH - RIGHT) / 2, y: HEIGHT - 7, "text-anchor": "middle" },
        "turnout (share of all tokens)",
      ),
      text(
        "tick label",
        { x: x(0.98), y: y(0.9), "text-anchor": "end" },
        Number(referendum.quorum) ? "passes if it has its quorum" : "passes",
      ),
      text("tick label", { x: x(0.98), y: y(0.08), "text-anchor": "end" }, "fails"),
      hasVotes(referendum) ? svg("circle", { class: "tally-point", cx: x(turnout), cy: y(share), r: 6 }) : null,
    ),
  );
}
