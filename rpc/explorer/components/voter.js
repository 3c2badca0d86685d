// An account's votes, delegations and locks.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { relativeTime } from "../lib/clock.js";

const PURPOSES = {
  ballot: "council ballot",
  candidacy: "council candidacy",
  votes: "votes in referenda",
  delegation: "delegated votes",
  conviction: "conviction of a winning vote or a counted ballot",
};
/** What a vote weighs, by its conviction. */
const WEIGHTS = ["0.1", "1", "2", "3", "4", "5", "6"];

const voteColumns = (clock) => [
  { head: "Referendum", cell: (vote) => ui.referendum(vote.referendum) },
  { head: "Vote", cell: (vote) => (vote.aye ? "yes" : "no") },
  {
    head: "Amount",
    num: true,
    cell: (vote) => [ui.amount(vote.amount), h("span", { class: "num dim" }, ` × ${WEIGHTS[vote.conviction]}`)],
  },
  { head: "Unlocks", cell: (vote) => unlockTime(vote.free, clock) },
];

const lockColumns = (clock) => [
  { head: "Locked for", wide: true, cell: (lock) => PURPOSES[lock.purpose] ?? format.words(lock.purpose) },
  { head: "Amount", num: true, cell: (lock) => ui.amount(lock.amount) },
  {
    head: "Unlocks",
    cell: (lock) => (lock.until === null ? h("span", { class: "dim" }, "when it ends") : unlockTime(lock.until, clock)),
  },
];

const unlockTime = (height, clock) =>
  clock.isAt(height) ? "now, with `solvent gov unlock`" : relativeTime(clock, height);

const accountLinks = (accounts) => accounts.map((account, index) => [index ? ", " : "", ui.account(account)]);

const isVoter = (voter) =>
  voter.locks.length > 0 ||
  voter.votes.length > 0 ||
  voter.ballot.length > 0 ||
  voter.delegate !== null ||
  voter.trusted !== "0";

/** The votes on an account's page; null if it takes no part in governance. */
export function voterSection(voter, clock) {
  if (!isVoter(voter)) return null;
  const facts = [
    voter.delegate && [
      "delegates to",
      [ui.account(voter.delegate), " with ", ui.amount(voter.delegated), ` × ${WEIGHTS[voter.conviction]}`],
    ],
    voter.trusted !== "0" && ["delegated to this account", ui.amount(voter.trusted)],
    voter.ballot.length > 0 && [
      "council ballot",
      [accountLinks(voter.ballot), ", each with ", ui.amount(voter.ballotAmount)],
    ],
    voter.ballotFree && ["ballot locked until", ["the next election, ", relativeTime(clock, voter.ballotFree)]],
    Number(voter.pledged) > 0 && ["bonds used for voting", ui.amount(voter.pledged)],
  ].filter(Boolean);
  return ui.section(
    "Votes",
    h("a", { href: ui.href("governance") }, "governance"),
    facts.length ? ui.facts(facts) : null,
    voter.votes.length ? ui.table("Votes", voteColumns(clock), voter.votes, { key: (vote) => vote.referendum }) : null,
    voter.locks.length
      ? [
          ui.table("Locks", lockColumns(clock), voter.locks),
          h("p", { class: "dim small" }, "Locks overlap: the largest one counts."),
        ]
      : null,
  );
}
