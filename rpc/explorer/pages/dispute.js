// The dispute page: the claim, the bisection to the first disagreement, the chain's result, and the payments.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { disputeBadge, notFound } from "../components/tables.js";
import { bisectionDiagram, bisectionBreadcrumbs } from "../components/bisection.js";
import { onRecheck } from "../components/presence.js";
import { leafPanel } from "../components/dispute_leaf.js";
import { nameOf } from "../lib/known_accounts.js";
import { absenceNote, loadAbsence } from "../components/waiting.js";
import { chevron } from "../components/frame.js";
import { CLAIM_KIND, PARTY, PHASE, REASON } from "../lib/labels.js";

const PLAY_MS = 650;

const shortName = (account) => nameOf(account) ?? format.shortAccount(account);
const loserOf = (dispute) =>
  dispute.status === "challenger_won"
    ? dispute.defender
    : dispute.status === "defender_won"
      ? dispute.challenger
      : null;
const winnerOf = (dispute) =>
  dispute.status === "challenger_won"
    ? dispute.challenger
    : dispute.status === "defender_won"
      ? dispute.defender
      : null;

function disputeSummary(dispute) {
  const last = Number(dispute.claim.firstStep) + Number(dispute.claim.steps) - 1;
  const span =
    dispute.segment === 0
      ? "the initialisation"
      : [`steps ${format.grouped(dispute.claim.firstStep)} – `, format.grouped(last)];
  const claim = CLAIM_KIND[dispute.kind];
  return h(
    "p",
    { class: "lede" },
    ui.account(dispute.challenger),
    " says that segment ",
    ui.number(dispute.segment),
    " (",
    span,
    ") of task ",
    ui.task(dispute.task),
    ` ${claim?.fault ?? "is not what"} `,
    ui.account(dispute.defender),
    ` ${claim?.made ?? "says"}. `,
    outcomeText(dispute),
  );
}

function outcomeText(dispute) {
  if (dispute.status === "open")
    return [`${format.count(dispute.moves.length, "move")} so far; the ${dispute.waitsFor ?? "defender"} moves next.`];
  const blocks = dispute.ended && dispute.opened ? Number(dispute.ended.block) - Number(dispute.opened.block) : null;
  const slashed = dispute.slashes.reduce((sum, item) => sum + BigInt(item.amount), 0n);
  return [
    `After ${format.count(dispute.moves.length, "move")}${blocks === null ? "" : ` in ${format.count(blocks, "block")}`} the chain decided for `,
    ui.account(winnerOf(dispute)),
    slashed > 0n ? [". ", ui.account(loserOf(dispute)), " lost ", ui.amount(slashed)] : null,
    ".",
  ];
}

function clocks(dispute) {
  if (dispute.status !== "open") return null;
  const { milliseconds } = ui.finalityClock;
  const clock = ([party, name]) => [
    `${name}'s clock`,
    milliseconds ? format.durationInWords(milliseconds * Number(dispute.clocks[party])) : "–",
    `${format.count(dispute.clocks[party], "block")} at the last move`,
  ];
  return ui.metrics([
    ["Next move", format.words(dispute.waitsFor ?? "–"), absenceNote(dispute.absence)],
    ...Object.entries(PARTY).map(clock),
    ["Deadline", ui.deadline(dispute.deadline)],
  ]);
}

// --- playback of the moves

class Player {
  constructor(context) {
    this.context = context;
    this.at = null;
    this.timer = null;
    context.onEnd(() => this.stop());
  }

  stop() {
    clearInterval(this.timer);
    this.timer = null;
  }

  go(at) {
    const maximum = this.context.data.moves.length;
    this.at = at >= maximum ? null : Math.max(0, at);
    if (this.at === null) this.stop();
    this.context.draw();
  }

  toggle() {
    if (this.timer) this.stop();
    else {
      if (this.at === null) this.at = 0;
      this.timer = setInterval(() => this.go((this.at ?? 0) + 1), PLAY_MS);
    }
    this.context.draw();
  }
}

function controls(dispute, player, shown) {
  const move = dispute.moves[shown - 1];
  const text =
    shown === 0
      ? "Before the first move"
      : `After move ${move.number}: ${shortName(move.account)} (${move.mover}) plays ${format.words(move.kind)}`;
  const slider = h("input", {
    type: "range",
    id: "move-slider",
    min: 0,
    max: dispute.moves.length,
    step: 1,
    "aria-label": "Moves shown",
    "aria-valuetext": text,
    on: {
      input: (event) => {
        player.stop();
        player.go(Number(event.currentTarget.value));
      },
    },
  });
  requestAnimationFrame(() => {
    const mounted = document.getElementById("move-slider");
    if (mounted && mounted.value !== String(shown)) mounted.value = String(shown);
  });
  return h(
    "div",
    { class: "player" },
    h(
      "button",
      {
        type: "button",
        id: "play",
        "aria-pressed": player.timer ? "true" : "false",
        on: { click: () => player.toggle() },
      },
      player.timer ? "Pause" : "Play",
    ),
    slider,
    h("output", { for: "move-slider" }, text),
  );
}

const legend = h(
  "ul",
  { class: "legend" },
  [
    ["agreed", "agreed"],
    ["chosen", "disputed"],
    ["unknown", "not examined"],
  ].map(([name, text]) => h("li", {}, h("span", { class: `swatch cell-${name}`, "aria-hidden": "true" }), text)),
);

// --- tables

const moveColumns = [
  { head: "No.", num: true, cell: (move) => ui.number(move.number) },
  {
    head: "Party",
    cell: (move) =>
      h(
        "span",
        { class: `mover ${move.mover}` },
        shortName(move.account),
        h("span", { class: "dim" }, ` ${move.mover}`),
      ),
  },
  { head: "Move", cell: (move) => h("a", { href: ui.href("extrinsic", move.extrinsic) }, format.words(move.kind)) },
  {
    head: "Tree position",
    hide: true,
    cell: (move) =>
      move.before
        ? [
            format.words(move.before.level),
            h(
              "span",
              { class: "num dim" },
              ` ${format.grouped(move.before.first)}–${format.grouped(move.before.last)} of ${format.grouped(move.before.width)}`,
            ),
          ]
        : h("span", { class: "dim" }, "–"),
  },
  { head: "Next move", hide: true, cell: (move) => PHASE[move.next] ?? format.words(move.next) },
  { head: "Size", num: true, cell: (move) => h("span", { class: "num" }, format.bytes(move.bytes)) },
  { head: "Block", num: true, cell: (move) => ui.block(move.block) },
  { head: "Age", hide: true, cell: (move) => ui.time(move.time) },
];

const moneyColumns = [
  { head: "Account", cell: (row) => ui.account(row.account, { copy: true }) },
  { head: "Role", cell: (row) => (row.isSlash ? ui.role(row.role) : ui.paymentRole(row.role)) },
  {
    head: "Amount",
    num: true,
    cell: (row) =>
      row.isSlash
        ? h("span", { class: "bad-text" }, "−", ui.amount(row.amount))
        : ui.amount(row.amount, { sign: true }),
  },
];

function verdictPanel(dispute) {
  const rows = [...dispute.slashes.map((item) => ({ ...item, isSlash: true })), ...dispute.payments];
  const reason = dispute.verdict?.reason ?? dispute.reason;
  return ui.section(
    "Verdict",
    dispute.ended ? ui.blockAndTime(dispute.ended) : null,
    h(
      "p",
      { class: `verdict ${dispute.status}` },
      h("strong", {}, ui.account(winnerOf(dispute)), " wins. "),
      REASON[reason] ?? format.words(reason),
    ),
    ui.table("Payments and slashes", moneyColumns, rows, {
      empty: "The loser is slashed and the winners are paid once all disputes about the proof have ended.",
    }),
    Number(dispute.feesFromBond)
      ? h(
          "p",
          { class: "dim" },
          "The challenger's bond paid ",
          ui.amount(dispute.feesFromBond),
          " in fees for the moves.",
        )
      : null,
  );
}

/** Name the disputed program. A task with a plan has several, and the disputed step decides among them. */
function programFacts({ program, stepProgram = program }) {
  const link = stepProgram && ui.hash(stepProgram, { to: ui.href("program", stepProgram), copy: "program hash" });
  if (stepProgram === program) return [["program", link]];
  return [
    ["plan", ui.hash(program, { copy: "plan hash" })],
    ["program of the step", link ?? h("span", { class: "dim" }, "no step is selected yet")],
  ];
}

const claimPanel = (dispute) =>
  ui.section(
    "Claim",
    null,
    ui.facts(
      [
        ["task", ui.task(dispute.task, { copy: "task id" })],
        dispute.attempt ? ["attempt", ui.number(dispute.attempt)] : null,
        ["segment", ui.number(dispute.segment)],
        ["claimed by", CLAIM_KIND[dispute.kind]?.source ?? format.words(dispute.kind)],
        [
          "steps",
          h(
            "span",
            { class: "num" },
            `${format.grouped(dispute.claim.firstStep)} – ${format.grouped(Number(dispute.claim.firstStep) + Number(dispute.claim.steps) - 1)}`,
          ),
        ],
        ["start state", ui.hash(dispute.claim.start, { copy: "state root" })],
        ["end state", ui.hash(dispute.claim.end, { copy: "state root" })],
        ...programFacts(dispute.claim),
        ["bond", ui.amount(dispute.bond)],
        ["opened", ui.blockAndTime(dispute.opened)],
      ],
      "columns",
    ),
  );

function view(dispute, context) {
  context.state.player ??= new Player(context);
  const { player } = context.state;
  const shown = player.at ?? dispute.moves.length;
  const seen = new Set(dispute.moves.slice(0, shown).map((move) => move.number));
  const parties = { defender: shortName(dispute.defender), challenger: shortName(dispute.challenger) };
  const isWhole = shown === dispute.moves.length;
  const evidence = dispute.verdict?.evidence ?? {};
  const total = context.chainHead.statistics?.disputes?.total ?? 0;
  return [
    ui.heading(
      "Dispute",
      `#${dispute.dispute}`,
      disputeBadge(dispute),
      h(
        "span",
        { class: "steps" },
        dispute.dispute > 0 ? chevron("prev", ui.href("dispute", dispute.dispute - 1), "Previous dispute") : null,
        dispute.dispute + 1 < total ? chevron("next", ui.href("dispute", dispute.dispute + 1), "Next dispute") : null,
      ),
    ),
    disputeSummary(dispute),
    clocks(dispute),
    dispute.levels.some((level) => level.leaf !== null) ? bisectionBreadcrumbs(dispute) : null,
    ui.section(
      "Bisection",
      legend.cloneNode(true),
      dispute.moves.length ? controls(dispute, player, shown) : null,
      bisectionDiagram(dispute, seen, parties),
    ),
    dispute.leaf && isWhole
      ? ui.section(
          dispute.leaf.kind === "silence"
            ? "No operation"
            : dispute.leaf.kind === "pack"
              ? "Disputed state"
              : "Disputed operation",
          dispute.leaf.kind === "group" ? "executed on chain" : null,
          leafPanel(dispute.leaf, evidence, parties),
        )
      : null,
    dispute.status === "open" ? null : verdictPanel(dispute),
    ui.section(
      "Moves",
      `${format.bytes(dispute.moves.reduce((sum, move) => sum + move.bytes, 0))} in total`,
      ui.table("Moves", moveColumns, dispute.moves, { key: (move) => String(move.number), empty: "None yet." }),
    ),
    claimPanel(dispute),
  ].filter(Boolean);
}

/** What the state has of a dispute whose moves the node cannot replay; null if the chain has pruned it. */
function partialView({ message, data }) {
  if (!data?.summary) return null;
  const { summary, verdict } = data;
  const evidence = verdict?.evidence;
  return [
    ui.heading("Dispute", `#${summary.dispute}`, disputeBadge(summary)),
    ui.facts(
      [
        ["task", ui.task(summary.task)],
        ["segment", ui.number(summary.segment)],
        ["challenger", ui.account(summary.challenger)],
        ["defender", ui.account(summary.defender)],
        ["bond", ui.amount(summary.bond)],
        ["moves", ui.number(summary.moves)],
        ["opened", ui.blockAndTime(summary.opened)],
        summary.ended && ["ended", ui.blockAndTime(summary.ended)],
        verdict && ["reason", format.words(verdict.reason)],
        evidence?.opcode && ["operation", format.words(evidence.opcode)],
        evidence?.claimed && ["claimed", ui.hash(evidence.claimed)],
        evidence?.computed && ["computed", ui.hash(evidence.computed)],
      ],
      "columns",
    ),
    ui.notice("plain", "This node cannot show the bisection", h("p", {}, format.sanitize(message, 400))),
  ];
}

async function load(context, id) {
  const dispute = /^#?\d{1,15}$/.test(id) ? await context.call("disputes_get", [Number(id.replace("#", ""))]) : null;
  return dispute?.waitsFor ? { ...dispute, absence: await loadAbsence(context, dispute[dispute.waitsFor]) } : dispute;
}

export const disputePage = {
  name: "dispute",
  indexedFeature: "The dispute page",
  title: (dispute) => `Dispute ${dispute.dispute}`,
  notFound: (id) => notFound("Dispute", id),
  load,
  watch: (context, id) => {
    context.subscribe("disputes_subscribe", [Number(id.replace("#", ""))], () => context.reload());
    onRecheck(context, () => context.data?.status === "open" && context.reload());
    context.onBlock(
      (summary) =>
        summary === null &&
        context.chainHead.rpc.state !== "live" &&
        context.data?.status === "open" &&
        context.reload(),
    );
  },
  view,
  partialView,
};
