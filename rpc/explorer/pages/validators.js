// The validators page: the active set, the waiting candidates and the current finality round.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { notFound } from "../components/tables.js";
import { validatorPresenceColumns } from "../components/presence.js";
import { finalityLag } from "../lib/chain_head.js";
import { nextUpgrade, readyColumn, activeRuntime, upgradePanel } from "../components/runtime_versions.js";

const BILLION = 1_000_000_000;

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
    return ui.badge("voting", "good");
  const isRoundComplete = rounds.some((round) => hasQuorum(round, "precommits"));
  return ui.badge(isRoundComplete ? "no recent votes" : "awaiting vote");
}

/** Whether the stage at which a round is stuck has the validator's vote. */
function stalledVote(key, round) {
  const stage = hasQuorum(round, "prevotes") ? "precommit" : "prevote";
  return hasVoted(key, round, `${stage}s`) ? ui.badge("voting", "good") : ui.badge(`no ${stage}`, "bad");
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

const nameCell = ({ account, absent }) => [
  ui.account(account, { copy: true }),
  absent ? [" ", ui.badge("absent", "bad")] : null,
];

const absenceNote = (rows) =>
  rows.some((row) => row.absent)
    ? h(
        "p",
        { class: "dim" },
        "Elections skip an absent validator. It is not slashed, and stands again by itself once its node has synced.",
      )
    : null;

const columns = (validators, votes, upgrade) => [
  {
    head: "Validator",
    cell: (validator) => (validator.account ? nameCell(validator) : h("span", { class: "dim" }, "development author")),
  },
  { head: "Session key", hide: true, cell: (validator) => ui.hash(validator.sessionKey, { copy: "session key" }) },
  ...(upgrade ? [readyColumn(upgrade)] : []),
  {
    head: "Weight",
    num: true,
    cell: (validator) => (validator.account ? ui.amount(validator.weight) : ui.number(validator.weight)),
  },
  {
    head: "Share",
    cell: (validator) =>
      h(
        "span",
        { class: "progress" },
        h(
          "span",
          { class: "meter", "aria-hidden": "true" },
          h("span", { style: { width: `${(100 * validator.share) / BILLION}%` } }),
        ),
        h("span", { class: "num" }, format.percent(validator.share, BILLION)),
      ),
  },
  ...validatorPresenceColumns(validators),
  ...(votes ? [votes.column] : []),
];

function voteBar(name, votes, round) {
  const ratio = round.totalWeight ? (100 * votes.currentWeight) / round.totalWeight : 0;
  const missing = (votes.missing ?? []).length;
  const note = `${ratio.toFixed(0)}\u202f%${missing ? `, ${missing} missing` : ""}`;
  return ui.shareBar(name, ratio, (100 * round.thresholdWeight) / round.totalWeight, note);
}

function roundPanel(round, setId) {
  const progress = hasQuorum(round, "precommits") ? "completed" : "in progress";
  return ui.section(
    `Round ${format.grouped(round.round)}`,
    `${progress}; authority set ${setId}; the mark is at two thirds`,
    voteBar("prevotes", round.prevotes ?? {}, round),
    voteBar("precommits", round.precommits ?? {}, round),
  );
}

const candidateColumns = (candidates) => [
  { head: "Candidate", cell: nameCell },
  { head: "Stake", num: true, cell: (candidate) => ui.amount(candidate.stake) },
  ...validatorPresenceColumns(candidates),
];

const waitingPanel = (candidates) =>
  ui.section(
    "Waiting",
    "the largest stakes are elected for each era",
    ui.table("Waiting candidates", candidateColumns(candidates), candidates, {
      key: (candidate) => candidate.account,
      empty: "No candidate is waiting.",
    }),
    absenceNote(candidates),
  );

async function load(context) {
  const [found, rules] = await Promise.all([context.call("explorer_validators", []), context.call("system_rules", [])]);
  return { ...found, rules };
}

function view({ rules, ...data }, context) {
  const lag = finalityLag(context.chainHead);
  const upgrade = nextUpgrade(rules);
  const votes = votesOf(data.finality, lag);
  return [
    ui.heading("Consensus", "Validators and finality"),
    ui.metrics([
      ["Validators", ui.number(data.validators.length)],
      [
        "Finalized",
        context.chainHead.finalized ? ui.block(context.chainHead.finalized.number) : "–",
        lag === null ? null : lag ? `${format.count(lag, "block")} behind the best block` : "every block is final",
      ],
      ...(data.hasOneAuthor
        ? []
        : [
            ["Session", ui.number(data.session)],
            ["Epoch", ui.number(data.epoch)],
            ["Era", ui.number(data.era)],
            ["Authority set", ui.number(data.setId)],
          ]),
      ["Runtime", activeRuntime(rules), "active version"],
    ]),
    data.hasOneAuthor
      ? ui.notice(
          "plain",
          "Development chain",
          h(
            "p",
            {},
            "A single author produces every block and finalizes it immediately. No consensus protocol is running.",
          ),
        )
      : null,
    ui.section(
      "Validators",
      null,
      ui.table("Validators", columns(data.validators, votes, upgrade), data.validators, {
        key: (validator) => validator.sessionKey,
        empty: "No validators.",
      }),
      absenceNote(data.validators),
    ),
    data.hasOneAuthor ? null : waitingPanel(data.waiting),
    upgrade && upgradePanel(upgrade),
    votes && roundPanel(votes.round, data.finality.setId),
  ].filter(Boolean);
}

export const validatorsPage = {
  name: "validators",
  title: () => "Validators",
  notFound: (id) => notFound("Validator", id),
  load,
  watch: (context) => context.onBlock(() => context.reload()),
  view,
};
