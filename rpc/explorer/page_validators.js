// The validators page: the active set and the current finality round.

import { h, p, f, unknown as missing } from "./page_kit.js";
import { lagOf } from "./live.js";
import { nextUpgrade, readyColumn, rulesInForce, upgradePanel } from "./rules.js";

const PARTS = 1_000_000_000;

/** The round to look at: the last one that had time to be voted in. */
const settledRound = (finality) => finality?.background?.at(-1) ?? finality?.best ?? null;

function standing(one, round) {
  const silent = ["prevotes", "precommits"].filter((stage) => round[stage].missing.includes(one.sessionKey));
  if (!silent.length) return p.badge("voted", "good", "voted");
  return silent.length === 2 ? p.badge("silent", "bad", "no votes") : p.badge("late", "mark", "1 of 2 votes");
}

const columns = (round, upgrade) => [
  {
    head: "Validator",
    cell: (one) =>
      one.account ? p.account(one.account, { copy: true }) : h("span", { class: "dim" }, "development author"),
  },
  { head: "Session key", hide: true, cell: (one) => p.hash(one.sessionKey, { copy: "session key" }) },
  ...(upgrade ? [readyColumn(upgrade)] : []),
  {
    head: "Weight",
    num: true,
    cell: (one) => (one.account ? p.amount(one.weight) : p.number(one.weight)),
  },
  {
    head: "Share",
    cell: (one) =>
      h(
        "span",
        { class: "progress" },
        h(
          "span",
          { class: "meter", "aria-hidden": "true" },
          h("span", { style: { width: `${(100 * one.share) / PARTS}%` } }),
        ),
        h("span", { class: "num" }, f.percent(one.share, PARTS)),
      ),
  },
  ...(round ? [{ head: `Round ${f.grouped(round.round)}`, cell: (one) => standing(one, round) }] : []),
];

function voteBar(name, votes, round) {
  const ratio = round.totalWeight ? (100 * votes.currentWeight) / round.totalWeight : 0;
  const missing = (votes.missing ?? []).length;
  const note = `${ratio.toFixed(0)}\u202f%${missing ? `, ${missing} missing` : ""}`;
  return p.shareBar(name, ratio, (100 * round.thresholdWeight) / round.totalWeight, note);
}

function roundPanel(finality) {
  const round = finality?.best ?? settledRound(finality);
  if (!round) return null;
  return p.section(
    `Round ${f.grouped(round.round)}`,
    `authority set ${finality.setId}; the mark is at two thirds`,
    voteBar("prevotes", round.prevotes ?? {}, round),
    voteBar("precommits", round.precommits ?? {}, round),
  );
}

async function load(visit) {
  const [found, rules] = await Promise.all([visit.call("explorer_validators", []), visit.call("system_rules", [])]);
  return { ...found, rules };
}

function view({ rules, ...data }, visit) {
  const lag = lagOf(visit.live);
  const upgrade = nextUpgrade(rules);
  return [
    p.heading("Consensus", "Validators and finality"),
    p.figures([
      ["Validators", p.number(data.validators.length)],
      [
        "Finalized",
        visit.live.finalized ? p.block(visit.live.finalized.number) : "–",
        lag === null ? null : lag ? `${f.count(lag, "block")} behind the best block` : "every block is final",
      ],
      ...(data.hasOneAuthor
        ? []
        : [
            ["Session", p.number(data.session)],
            ["Epoch", p.number(data.epoch)],
            ["Era", p.number(data.era)],
            ["Authority set", p.number(data.setId)],
          ]),
      ["Runtime", rulesInForce(rules), "active version"],
    ]),
    data.hasOneAuthor
      ? p.notice(
          "plain",
          "Development chain",
          h(
            "p",
            {},
            "A single author produces every block and finalizes it immediately. No consensus protocol is running.",
          ),
        )
      : null,
    p.section(
      "Validators",
      null,
      p.table("Validators", columns(settledRound(data.finality), upgrade), data.validators, {
        key: (one) => one.sessionKey,
        empty: "No validators.",
      }),
    ),
    upgrade && upgradePanel(upgrade),
    roundPanel(data.finality),
  ].filter(Boolean);
}

export const validators = {
  name: "validators",
  title: () => "Validators",
  unknown: (id) => missing("Validator", id),
  load,
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view,
};
