// An account's votes, delegations and locks.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { when } from "../lib/clock.js";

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
  { head: "Referendum", cell: (one) => p.referendum(one.referendum) },
  { head: "Vote", cell: (one) => (one.aye ? "yes" : "no") },
  {
    head: "Amount",
    num: true,
    cell: (one) => [
      p.amount(one.amount),
      h("span", { class: "num dim" }, ` × ${WEIGHTS[one.conviction]}`),
    ],
  },
  { head: "Unlocks", cell: (one) => freeFrom(one.free, clock) },
];

const lockColumns = (clock) => [
  { head: "Locked for", wide: true, cell: (one) => PURPOSES[one.purpose] ?? f.words(one.purpose) },
  { head: "Amount", num: true, cell: (one) => p.amount(one.amount) },
  {
    head: "Unlocks",
    cell: (one) => (one.until === null ? h("span", { class: "dim" }, "when it ends") : freeFrom(one.until, clock)),
  },
];

const freeFrom = (height, clock) => (clock.isAt(height) ? "now, with `solvent gov unlock`" : when(clock, height));

const people = (accounts) => accounts.map((one, place) => [place ? ", " : "", p.account(one)]);

const isVoter = (one) =>
  one.locks.length > 0 || one.votes.length > 0 || one.ballot.length > 0 || one.delegate !== null || one.trusted !== "0";

/** The section of an account's page; null for those who leave that to others. */
export function voterSection(one, clock) {
  if (!isVoter(one)) return null;
  const facts = [
    one.delegate && [
      "delegates to",
      [p.account(one.delegate), " with ", p.amount(one.delegated), ` × ${WEIGHTS[one.conviction]}`],
    ],
    one.trusted !== "0" && ["delegated to this account", p.amount(one.trusted)],
    one.ballot.length > 0 && [
      "council ballot",
      [people(one.ballot), ", each with ", p.amount(one.ballotAmount)],
    ],
    one.ballotFree && ["ballot locked until", ["the next election, ", when(clock, one.ballotFree)]],
    Number(one.pledged) > 0 && ["bonds used for voting", p.amount(one.pledged)],
  ].filter(Boolean);
  return p.section(
    "Votes",
    h("a", { href: p.href("governance") }, "governance"),
    facts.length ? p.facts(facts) : null,
    one.votes.length ? p.table("Votes", voteColumns(clock), one.votes, { key: (vote) => vote.referendum }) : null,
    one.locks.length
      ? [
          p.table("Locks", lockColumns(clock), one.locks),
          h("p", { class: "dim small" }, "Locks overlap: the largest one counts."),
        ]
      : null,
  );
}
