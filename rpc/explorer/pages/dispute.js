// The dispute page: the claim, the bisection to the first disagreement, the chain's result, and the payments.

import { h, p, f, disputeBadge, unknown as missing } from "../components/tables.js";
import { descent, trail } from "../components/bisection.js";
import { leafPanel } from "../components/dispute_leaf.js";
import { nameOf } from "../lib/known_accounts.js";
import { chevron } from "../components/frame.js";
import { CLAIM_KIND, PARTY, PHASE, REASON } from "../lib/labels.js";

const PLAY_MS = 650;

const shortName = (account) => nameOf(account) ?? f.shortAccount(account);
const loserOf = (one) =>
  one.status === "challenger_won" ? one.defender : one.status === "defender_won" ? one.challenger : null;
const winnerOf = (one) =>
  one.status === "challenger_won" ? one.challenger : one.status === "defender_won" ? one.defender : null;

function lede(one) {
  const last = Number(one.claim.firstStep) + Number(one.claim.steps) - 1;
  const span =
    one.segment === 0 ? "the initialisation" : [`steps ${f.grouped(one.claim.firstStep)} – `, f.grouped(last)];
  const claim = CLAIM_KIND[one.kind];
  return h(
    "p",
    { class: "lede" },
    p.account(one.challenger),
    " says that segment ",
    p.number(one.segment),
    " (",
    span,
    ") of task ",
    p.task(one.task),
    ` ${claim?.fault ?? "is not what"} `,
    p.account(one.defender),
    ` ${claim?.made ?? "says"}. `,
    ending(one),
  );
}

function ending(one) {
  if (one.status === "open")
    return [`${f.count(one.moves.length, "move")} so far; the ${one.waitsFor ?? "defender"} moves next.`];
  const blocks = one.ended && one.opened ? Number(one.ended.block) - Number(one.opened.block) : null;
  const slashed = one.slashes.reduce((sum, item) => sum + BigInt(item.amount), 0n);
  return [
    `After ${f.count(one.moves.length, "move")}${blocks === null ? "" : ` in ${f.count(blocks, "block")}`} the chain decided for `,
    p.account(winnerOf(one)),
    slashed > 0n ? [". ", p.account(loserOf(one)), " lost ", p.amount(slashed)] : null,
    ".",
  ];
}

function clocks(one) {
  if (one.status !== "open") return null;
  const clock = (name) => [p.number(one.clocks[name]), h("span", { class: "dim" }, " blocks left")];
  return p.figures([
    ["Next move", f.words(one.waitsFor ?? "–")],
    ...Object.entries(PARTY).map(([party, name]) => [`${name}'s clock`, clock(party)]),
    ["Deadline", p.until(one.deadline)],
  ]);
}

// --- moving through the moves

class Player {
  constructor(visit) {
    this.visit = visit;
    this.at = null;
    this.timer = null;
    visit.onEnd(() => this.stop());
  }

  stop() {
    clearInterval(this.timer);
    this.timer = null;
  }

  go(at) {
    const most = this.visit.data.moves.length;
    this.at = at >= most ? null : Math.max(0, at);
    if (this.at === null) this.stop();
    this.visit.draw();
  }

  toggle() {
    if (this.timer) this.stop();
    else {
      if (this.at === null) this.at = 0;
      this.timer = setInterval(() => this.go((this.at ?? 0) + 1), PLAY_MS);
    }
    this.visit.draw();
  }
}

function controls(one, player, shown) {
  const move = one.moves[shown - 1];
  const text =
    shown === 0
      ? "Before the first move"
      : `Move ${shown} of ${one.moves.length}: ${shortName(move.account)} (${move.mover}) plays ${f.words(move.kind)}`;
  const slider = h("input", {
    type: "range",
    id: "move-slider",
    min: 0,
    max: one.moves.length,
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
  { head: "No.", num: true, cell: (move) => p.number(move.number) },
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
  { head: "Move", cell: (move) => h("a", { href: p.href("extrinsic", move.extrinsic) }, f.words(move.kind)) },
  {
    head: "Tree position",
    hide: true,
    cell: (move) =>
      move.before
        ? [
            f.words(move.before.level),
            h(
              "span",
              { class: "num dim" },
              ` ${f.grouped(move.before.first)}–${f.grouped(move.before.last)} of ${f.grouped(move.before.width)}`,
            ),
          ]
        : h("span", { class: "dim" }, "–"),
  },
  { head: "Next move", hide: true, cell: (move) => PHASE[move.next] ?? f.words(move.next) },
  { head: "Size", num: true, cell: (move) => h("span", { class: "num" }, f.bytes(move.bytes)) },
  { head: "Block", num: true, cell: (move) => p.block(move.block) },
  { head: "Age", hide: true, cell: (move) => p.time(move.time) },
];

const moneyColumns = [
  { head: "Account", cell: (row) => p.account(row.account, { copy: true }) },
  { head: "Role", cell: (row) => (row.isSlash ? p.role(row.role) : p.paidAs(row.role)) },
  {
    head: "Amount",
    num: true,
    cell: (row) =>
      row.isSlash ? h("span", { class: "bad-text" }, "−", p.amount(row.amount)) : p.amount(row.amount, { sign: true }),
  },
];

function verdictPanel(one) {
  const rows = [...one.slashes.map((item) => ({ ...item, isSlash: true })), ...one.payments];
  const reason = one.verdict?.reason ?? one.reason;
  return p.section(
    "Verdict",
    one.ended ? p.moment(one.ended) : null,
    h(
      "p",
      { class: `verdict ${one.status}` },
      h("strong", {}, p.account(winnerOf(one)), " wins. "),
      REASON[reason] ?? f.words(reason),
    ),
    p.table("Payments and slashes", moneyColumns, rows, {
      empty: "The loser is slashed and the winners are paid once all disputes about the proof have ended.",
    }),
    Number(one.feesFromBond)
      ? h("p", { class: "dim" }, "The challenger's bond paid ", p.amount(one.feesFromBond), " in fees for the moves.")
      : null,
  );
}

const claimPanel = (one) =>
  p.section(
    "Claim",
    null,
    p.facts(
      [
        ["task", p.task(one.task, { copy: "task id" })],
        one.attempt ? ["attempt", p.number(one.attempt)] : null,
        ["segment", p.number(one.segment)],
        ["claimed by", CLAIM_KIND[one.kind]?.source ?? f.words(one.kind)],
        [
          "steps",
          h(
            "span",
            { class: "num" },
            `${f.grouped(one.claim.firstStep)} – ${f.grouped(Number(one.claim.firstStep) + Number(one.claim.steps) - 1)}`,
          ),
        ],
        ["start state", p.hash(one.claim.start, { copy: "state root" })],
        ["end state", p.hash(one.claim.end, { copy: "state root" })],
        ["program", p.hash(one.claim.program, { to: p.href("program", one.claim.program), copy: "program hash" })],
        ["bond", p.amount(one.bond)],
        ["opened", p.moment(one.opened)],
      ],
      "columns",
    ),
  );

function view(one, visit) {
  visit.state.player ??= new Player(visit);
  const { player } = visit.state;
  const shown = player.at ?? one.moves.length;
  const seen = new Set(one.moves.slice(0, shown).map((move) => move.number));
  const parties = { defender: shortName(one.defender), challenger: shortName(one.challenger) };
  const isWhole = shown === one.moves.length;
  const evidence = one.verdict?.evidence ?? {};
  const total = visit.live.statistics?.disputes?.total ?? 0;
  return [
    p.heading(
      "Dispute",
      `#${one.dispute}`,
      disputeBadge(one),
      h(
        "span",
        { class: "steps" },
        one.dispute > 0 ? chevron("prev", p.href("dispute", one.dispute - 1), "Previous dispute") : null,
        one.dispute + 1 < total ? chevron("next", p.href("dispute", one.dispute + 1), "Next dispute") : null,
      ),
    ),
    lede(one),
    clocks(one),
    one.levels.some((level) => level.leaf !== null) ? trail(one) : null,
    p.section(
      "Bisection",
      legend.cloneNode(true),
      one.moves.length ? controls(one, player, shown) : null,
      descent(one, seen, parties),
    ),
    one.leaf && isWhole
      ? p.section(
          one.leaf.kind === "silence"
            ? "No operation"
            : one.leaf.kind === "pack"
              ? "Disputed state"
              : "Disputed operation",
          one.leaf.kind === "group" ? "executed on chain" : null,
          leafPanel(one.leaf, evidence, parties),
        )
      : null,
    one.status === "open" ? null : verdictPanel(one),
    p.section(
      "Moves",
      `${f.bytes(one.moves.reduce((sum, move) => sum + move.bytes, 0))} in total`,
      p.table("Moves", moveColumns, one.moves, { key: (move) => String(move.number), empty: "None yet." }),
    ),
    claimPanel(one),
  ].filter(Boolean);
}

export const dispute = {
  name: "dispute",
  needs: "The dispute page",
  title: (one) => `Dispute ${one.dispute}`,
  unknown: (id) => missing("Dispute", id),
  load: async (visit, id) =>
    /^#?\d{1,15}$/.test(id) ? visit.call("disputes_get", [Number(id.replace("#", ""))]) : null,
  watch: (visit, id) => {
    visit.subscribe("disputes_subscribe", [Number(id.replace("#", ""))], () => visit.reload());
    visit.onBlock(
      (summary) =>
        summary === null && visit.live.rpc.state !== "live" && visit.data?.status === "open" && visit.reload(),
    );
  },
  view,
};
