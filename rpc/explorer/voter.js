// What an account does with its votes, and when the tokens that it locks for that are free.

import { h } from "./dom.js";
import * as f from "./format.js";
import * as p from "./parts.js";
import { when } from "./clock.js";

const PURPOSES = {
  ballot: "its ballot for the council",
  candidacy: "standing for the council",
  votes: "votes in referenda",
  delegation: "votes that somebody else casts",
  conviction: "a vote that was won, or a ballot that was counted",
};
/** What a vote weighs, by its conviction. */
const WEIGHTS = ["0.1", "1", "2", "3", "4", "5", "6"];

const voteColumns = (clock) => [
  { head: "Vote", cell: (one) => p.referendum(one.referendum) },
  { head: "Said", cell: (one) => (one.aye ? "yes" : "no") },
  {
    head: "With",
    num: true,
    cell: (one) => [
      p.amount(one.amount, { rough: true }),
      h("span", { class: "dim" }, ` × ${WEIGHTS[one.conviction]}`),
    ],
  },
  { head: "Free", cell: (one) => freeFrom(one.free, clock) },
];

const lockColumns = (clock) => [
  { head: "Locked for", wide: true, cell: (one) => PURPOSES[one.purpose] ?? f.words(one.purpose) },
  { head: "Amount", num: true, cell: (one) => p.amount(one.amount, { rough: true }) },
  {
    head: "Free",
    cell: (one) => (one.until === null ? h("span", { class: "dim" }, "when that ends") : freeFrom(one.until, clock)),
  },
];

const freeFrom = (height, clock) => (clock.isAt(height) ? "now, by `solvent gov unlock`" : when(clock, height));

const people = (accounts) => accounts.map((one, place) => [place ? ", " : "", p.account(one)]);

const isVoter = (one) =>
  one.locks.length > 0 || one.votes.length > 0 || one.ballot.length > 0 || one.delegate !== null || one.trusted !== "0";

/** The section of an account's page; null for those who leave that to others. */
export function voterSection(one, clock) {
  if (!isVoter(one)) return null;
  const facts = [
    one.delegate && [
      "votes through",
      [p.account(one.delegate), " with ", p.amount(one.delegated, { rough: true }), ` × ${WEIGHTS[one.conviction]}`],
    ],
    one.trusted !== "0" && ["votes for others", ["with ", p.amount(one.trusted, { rough: true }), " of theirs"]],
    one.ballot.length > 0 && [
      "wants in the council",
      [people(one.ballot), ", each with ", p.amount(one.ballotAmount, { rough: true })],
    ],
    one.ballotFree && ["ballot locked until", ["the next election, ", when(clock, one.ballotFree)]],
    Number(one.pledged) > 0 && ["votes with its bonds", p.amount(one.pledged, { rough: true })],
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
