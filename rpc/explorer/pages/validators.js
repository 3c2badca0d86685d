// The validators page: the active set, the waiting candidates and the current finality round.

import { h, p, f, unknown as missing } from "../components/tables.js";
import { lagOf } from "../lib/chain_head.js";
import { nextUpgrade, readyColumn, rulesInForce, upgradePanel } from "../components/runtime_versions.js";

const PARTS = 1_000_000_000;

/** Finality is normally two or three blocks behind. Past this lag, the page names the validators that it waits for. */
const STALLED_LAG = 10;

/** The rounds that the node tracks, oldest first: the previous, the current, and the next if it has early votes. */
const roundsOf = (finality) =>
  [finality?.best, ...(finality?.background ?? [])].filter(Boolean).sort((a, b) => a.round - b.round);

const hasQuorum = (round, stage) => round[stage].currentWeight >= round.thresholdWeight;

const hasVoted = (key, round, stage) => !round[stage].missing.includes(key);

/** While blocks are finalized, a round completes without its slowest voters, so a vote in any tracked round counts. */
function participation(key, rounds) {
  if (rounds.some((round) => hasVoted(key, round, "prevotes") || hasVoted(key, round, "precommits")))
    return p.badge("voting", "good");
  const isRoundComplete = rounds.some((round) => hasQuorum(round, "precommits"));
  return p.badge(isRoundComplete ? "no recent votes" : "awaiting vote");
}

/** Whether the stage at which a round is stuck has the validator's vote. */
function stalledVote(key, round) {
  const stage = hasQuorum(round, "prevotes") ? "precommit" : "prevote";
  return hasVoted(key, round, `${stage}s`) ? p.badge("voting", "good") : p.badge(`no ${stage}`, "bad");
}

/** The round to draw, and the column with each validator's votes. Null on a chain without votes. */
function votesOf(finality, lag) {
  const rounds = roundsOf(finality);
  if (!rounds.length) return null;
  const column = (badgeOf) => ({ head: "Finality votes", cell: (validator) => badgeOf(validator.sessionKey) });
  if (lag > STALLED_LAG && finality.best)
    return { round: finality.best, column: column((key) => stalledVote(key, finality.best)) };
  const completed = rounds.findLast((round) => hasQuorum(round, "precommits"));
  return { round: completed ?? rounds[0], column: column((key) => participation(key, rounds)) };
}

const columns = (votes, upgrade) => [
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
  ...(votes ? [votes.column] : []),
];

function voteBar(name, votes, round) {
  const ratio = round.totalWeight ? (100 * votes.currentWeight) / round.totalWeight : 0;
  const missing = (votes.missing ?? []).length;
  const note = `${ratio.toFixed(0)}\u202f%${missing ? `, ${missing} missing` : ""}`;
  return p.shareBar(name, ratio, (100 * round.thresholdWeight) / round.totalWeight, note);
}

function roundPanel(round, setId) {
  const progress = hasQuorum(round, "precommits") ? "completed" : "in progress";
  return p.section(
    `Round ${f.grouped(round.round)}`,
    `${progress}; authority set ${setId}; the mark is at two thirds`,
    voteBar("prevotes", round.prevotes ?? {}, round),
    voteBar("precommits", round.precommits ?? {}, round),
  );
}

const candidateColumns = [
  { head: "Candidate", cell: (candidate) => p.account(candidate.account, { copy: true }) },
  { head: "Stake", num: true, cell: (candidate) => p.amount(candidate.stake) },
];

const waitingPanel = (candidates) =>
  p.section(
    "Waiting",
    "the largest stakes are elected for each era",
    p.table("Waiting candidates", candidateColumns, candidates, {
      key: (candidate) => candidate.account,
      empty: "No candidate is waiting.",
    }),
  );

async function load(visit) {
  const [found, rules] = await Promise.all([visit.call("explorer_validators", []), visit.call("system_rules", [])]);
  return { ...found, rules };
}

function view({ rules, ...data }, visit) {
  const lag = lagOf(visit.live);
  const upgrade = nextUpgrade(rules);
  const votes = votesOf(data.finality, lag);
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
      p.table("Validators", columns(votes, upgrade), data.validators, {
        key: (one) => one.sessionKey,
        empty: "No validators.",
      }),
    ),
    data.hasOneAuthor ? null : waitingPanel(data.waiting),
    upgrade && upgradePanel(upgrade),
    votes && roundPanel(votes.round, data.finality.setId),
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
