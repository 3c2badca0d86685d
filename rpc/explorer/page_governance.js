// Governance: what people vote on, who decides next, who sits in the council, and what the treasury does with its money.

import { h, p, f, unknown as missing } from "./page_kit.js";
import { clockOf, when } from "./clock.js";
import { motions, seats, subject } from "./council.js";
import { atLarge, inShort, purpose } from "./decision.js";
import { feedOf } from "./feed.js";
import { purseChart, purseLegend } from "./purse.js";
import { ballotBar, isOpen, quorumChart, timeLeft, verdict, wayOf, whyNeeded } from "./referendum.js";
import { PAYMENT_STATUS, REFERENDUM_STATUS } from "./words.js";

async function load(visit) {
  const votes = feedOf(
    visit,
    "votes",
    (cursor) => visit.call("governance_referenda", { limit: 50, cursor }),
    (one) => one.number,
  );
  const [status, proposals, council, treasury, income] = await Promise.all([
    visit.call("governance_status", []),
    visit.call("governance_proposals", []),
    visit.call("governance_council", []),
    visit.call("governance_treasury", []),
    visit.indexed("governance_income", []),
    votes.refresh(),
  ]);
  return { status, proposals, council, treasury, income, votes };
}

// --- who decides next

function agendaOf({ status, proposals, council, treasury, votes }) {
  const about = (one) => [p.referendum(one.number), " ", inShort(one.decision)];
  const due = treasury.due[0];
  return [
    ...votes.items.filter(isOpen).map((one) => [one.end, "Everybody", ["votes on ", about(one)]]),
    ...votes.items
      .filter((one) => one.status === "passed")
      .map((one) => [one.effective, "The chain", ["carries out ", about(one)]]),
    ...council.motions.map((one) => [one.end, "The council", ["decides: ", subject(one, treasury.payments)]]),
    proposals.length && [status.nextLaunch, "The chain", ["puts to the vote: ", inShort(proposals[0].decision)]],
    due && [due.height, "The treasury", ["pays ", p.amount(due.amount, { rough: true }), " to ", p.account(due.to)]],
    [council.termEnd, "Everybody", "elects the council"],
  ]
    .filter(Boolean)
    .sort((one, other) => Number(one[0]) - Number(other[0]));
}

const agenda = (data, clock) =>
  h(
    "ol",
    { class: "agenda" },
    agendaOf(data).map(([height, who, what]) =>
      h(
        "li",
        {},
        h("span", { class: "agenda-when" }, when(clock, height)),
        h("span", {}, h("strong", {}, who), " ", what),
      ),
    ),
  );

// --- votes

const voteCard = (one, clock) =>
  h(
    "article",
    { class: "vote", key: `vote-${one.number}` },
    h(
      "div",
      { class: "vote-head" },
      h("a", { class: "num", href: p.href("referendum", one.number) }, `Referendum #${one.number}`),
      verdict(one),
      timeLeft(one, clock),
    ),
    atLarge(one.decision),
    ballotBar(one),
  );

const decidedColumns = (clock) => [
  { head: "Vote", cell: (one) => p.referendum(one.number) },
  { head: "On", wide: true, cell: (one) => inShort(one.decision) },
  { head: "Result", cell: (one) => p.wordBadge(REFERENDUM_STATUS, one.status) },
  { head: "Yes", num: true, hide: true, cell: (one) => h("span", { class: "num" }, f.percent(one.share, 1e9)) },
  { head: "Ended", hide: true, cell: (one) => when(clock, one.end) },
];

/** Proposals by the money behind them: the longest bar is put to the vote next. */
function waiting(proposals) {
  const most = Number(proposals[0]?.total ?? 1);
  return h(
    "ol",
    { class: "ranks" },
    proposals.map((one) =>
      h(
        "li",
        { key: `proposal-${one.number}` },
        h("span", { class: "rank-what" }, inShort(one.decision)),
        h(
          "span",
          { class: "rank-money" },
          h(
            "span",
            { class: "meter wide", "aria-hidden": "true" },
            h("span", { style: { width: `${(100 * Number(one.total)) / most}%` } }),
          ),
          p.amount(one.total, { rough: true }),
          h("span", { class: "dim small" }, ` by ${f.count(new Set(one.backers).size, "account")}`),
        ),
      ),
    ),
  );
}

// --- the treasury

/** Whom money is for, and why. */
const forWhom = (to, why) => [purpose(why), p.account(to)];

const dueColumns = (clock) => [
  { head: "When", cell: (one) => when(clock, one.height) },
  { head: "For", wide: true, cell: (one) => forWhom(one.to, one.purpose) },
  { head: "Amount", num: true, cell: (one) => p.amount(one.amount, { rough: true }) },
];

const paymentColumns = [
  { head: "Payment", cell: (one) => p.wordBadge(PAYMENT_STATUS, one.status) },
  { head: "For", wide: true, cell: (one) => forWhom(one.pay.to, one.pay.purpose) },
  { head: "Paid", num: true, hide: true, cell: (one) => p.amount(one.paid, { rough: true }) },
  { head: "Of", num: true, cell: (one) => p.amount(one.pay.amount, { rough: true }) },
];

const treasurySection = ({ treasury, income }, clock) =>
  p.section(
    "Treasury",
    [
      "has ",
      p.amount(treasury.balance, { rough: true }),
      treasury.councilBudget ? [" · the council may approve ", p.amount(treasury.councilBudget, { rough: true })] : null,
    ],
    h(
      "div",
      { class: "halves" },
      income === null
        ? p.noIndex("What the treasury received over time")
        : h("div", {}, purseChart(income, treasury.due, clock), purseLegend(income, treasury)),
      h(
        "div",
        {},
        h("h3", {}, "Due next"),
        p.table("Due next", dueColumns(clock), treasury.due.slice(0, 6), {
          empty: "The treasury owes nobody anything.",
        }),
      ),
    ),
    h("h3", {}, "Asked for and paid"),
    p.table("Payments", paymentColumns, treasury.payments.slice(0, 20), {
      key: (one) => one.number,
      empty: "Nobody has asked the treasury for anything yet.",
    }),
  );

// --- the page

const noVotes = () =>
  p.notice(
    "plain",
    "Nobody votes on this chain yet",
    h("p", {}, "Votes are a part of version 2 of the rules, and possible from its first block on."),
  );

function votesView(data, clock, visit) {
  const { votes, proposals, council, status, treasury } = data;
  const open = votes.items.filter(isOpen).sort((one, other) => Number(one.end) - Number(other.end));
  const over = votes.items.filter((one) => !isOpen(one));
  return h(
    "div",
    { class: "split" },
    h(
      "div",
      {},
      p.section(
        "Being voted on",
        null,
        open.length
          ? open.map((one) => voteCard(one, clock))
          : h("p", { class: "empty" }, "Nothing is being voted on. `solvent gov propose` changes that."),
      ),
      proposals.length
        ? p.section("Proposed", ["the first goes to the vote ", when(clock, status.nextLaunch)], waiting(proposals))
        : null,
      over.length
        ? p.section(
            "Decided",
            "newest first",
            p.table("Decided", decidedColumns(clock), over, { key: (one) => one.number }),
            votes.button(visit),
          )
        : null,
    ),
    h(
      "div",
      {},
      p.section("Who decides next", null, agenda(data, clock)),
      p.section("Council", ["next election ", when(clock, council.termEnd)], seats(council)),
      council.motions.length ? p.section("Before the council", null, motions(council, treasury.payments, clock)) : null,
    ),
  );
}

export const governance = {
  name: "governance",
  title: () => "Governance",
  unknown: (id) => missing("Vote", id),
  load,
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view: (data, visit) => {
    const clock = clockOf(data.status);
    return [
      p.heading("People", "Governance"),
      data.status.isPossible ? votesView(data, clock, visit) : noVotes(),
      treasurySection(data, clock),
    ];
  },
};

export const referendum = {
  name: "referendum",
  title: ({ one }) => `Referendum #${one.number}`,
  unknown: (id) => missing("Referendum", id),
  load: async (visit, id) => {
    const [one, status] = await Promise.all([
      visit.call("governance_referendum", [/^\d+$/.test(id) ? Number(id) : id]),
      visit.call("governance_status", []),
    ]);
    return one && { one, status };
  },
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view: ({ one, status }) => {
    const clock = clockOf(status);
    return [
      p.heading(
        "Referendum",
        `#${one.number}`,
        verdict(one),
        timeLeft(one, clock),
        isOpen(one) ? h("a", { href: p.href("send", "vote", one.number) }, "vote") : null,
      ),
      h("section", { class: "panel vote-alone" }, atLarge(one.decision), ballotBar(one)),
      one.decision.problem
        ? p.notice("error", "As things are, this is not possible", h("p", {}, f.clean(one.decision.problem)))
        : null,
      p.section("The way", null, wayOf(one, clock)),
      p.section("What it takes", null, h("div", { class: "halves" }, quorumChart(one), h("p", {}, whyNeeded(one)))),
    ].filter(Boolean);
  },
};
