// The governance pages: referenda, upcoming decisions, the council and the treasury.

import { h, p, f, unknown as missing } from "../components/tables.js";
import { clockOf, when } from "../lib/clock.js";
import { motions, seats, subject } from "../components/council.js";
import { atLarge, inShort, purpose } from "../components/decision.js";
import { feedOf } from "../components/feed.js";
import { purseChart, purseLegend } from "../components/treasury_chart.js";
import { ballotBar, isOpen, quorumChart, timeLeft, verdict, wayOf, whyNeeded } from "../components/referendum.js";
import { PAYMENT_STATUS, REFERENDUM_STATUS } from "../lib/labels.js";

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
  const name = (one) => ["Referendum ", p.referendum(one.number)];
  const due = treasury.due[0];
  return [
    ...votes.items.filter(isOpen).map((one) => [one.end, name(one), ["closes: ", inShort(one.decision)]]),
    ...votes.items
      .filter((one) => one.status === "passed")
      .map((one) => [one.effective, name(one), ["is enacted: ", inShort(one.decision)]]),
    ...council.motions.map((one) => [one.end, "Council motion", ["closes: ", subject(one, treasury.payments)]]),
    proposals.length && [status.nextLaunch, "Next referendum", ["starts: ", inShort(proposals[0].decision)]],
    due && [due.height, "Treasury", ["pays ", p.amount(due.amount), " to ", p.account(due.to)]],
    [council.termEnd, "Council election", null],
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
  { head: "Referendum", cell: (one) => p.referendum(one.number) },
  { head: "Subject", wide: true, cell: (one) => inShort(one.decision) },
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
          p.amount(one.total),
          h("span", { class: "dim small" }, ` from ${f.count(new Set(one.backers).size, "account")}`),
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
  { head: "Amount", num: true, cell: (one) => p.amount(one.amount) },
];

const paymentColumns = [
  { head: "Status", cell: (one) => p.wordBadge(PAYMENT_STATUS, one.status) },
  { head: "For", wide: true, cell: (one) => forWhom(one.pay.to, one.pay.purpose) },
  { head: "Paid", num: true, hide: true, cell: (one) => p.amount(one.paid) },
  { head: "Requested", num: true, cell: (one) => p.amount(one.pay.amount) },
];

const treasurySection = ({ treasury, income }, clock) =>
  p.section(
    "Treasury",
    [
      h("span", {}, "balance ", p.amount(treasury.balance)),
      treasury.councilBudget ? h("span", {}, "· council budget ", p.rounded(treasury.councilBudget, "down")) : null,
    ],
    h(
      "div",
      { class: "halves" },
      income === null
        ? p.noIndex("The treasury's income history")
        : h("div", {}, purseChart(income, treasury.due, clock), purseLegend(income, treasury)),
      h(
        "div",
        {},
        h("h3", {}, "Upcoming payments"),
        p.table("Upcoming payments", dueColumns(clock), treasury.due.slice(0, 6), {
          empty: "No payments are due.",
        }),
      ),
    ),
    h("h3", {}, "Requests and payments"),
    p.table("Payments", paymentColumns, treasury.payments.slice(0, 20), {
      key: (one) => one.number,
      empty: "No treasury requests yet.",
    }),
  );

// --- the page

const noVotes = () =>
  p.notice(
    "plain",
    "Governance is not active on this chain",
    h("p", {}, "Referenda and the council require runtime version 2 or later."),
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
        "Open referenda",
        null,
        open.length
          ? open.map((one) => voteCard(one, clock))
          : h("p", { class: "empty" }, "No open referenda. Submit a proposal with `solvent gov propose`."),
      ),
      proposals.length
        ? p.section("Proposals", ["the top one becomes a referendum ", when(clock, status.nextLaunch)], waiting(proposals))
        : null,
      over.length
        ? p.section(
            "Closed referenda",
            "newest first",
            p.table("Closed referenda", decidedColumns(clock), over, { key: (one) => one.number }),
            votes.button(visit),
          )
        : null,
    ),
    h(
      "div",
      {},
      p.section("Upcoming", null, agenda(data, clock)),
      p.section("Council", ["next election ", when(clock, council.termEnd)], seats(council)),
      council.motions.length ? p.section("Council motions", null, motions(council, treasury.payments, clock)) : null,
    ),
  );
}

export const governance = {
  name: "governance",
  title: () => "Governance",
  unknown: (id) => missing("Referendum", id),
  load,
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view: (data, visit) => {
    const clock = clockOf(data.status);
    return [
      p.heading("Network", "Governance"),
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
        ? p.notice("error", "This cannot be enacted in the current state", h("p", {}, f.clean(one.decision.problem)))
        : null,
      p.section("Progress", null, wayOf(one, clock)),
      p.section("Approval threshold", null, h("div", { class: "halves" }, quorumChart(one), h("p", {}, whyNeeded(one)))),
    ].filter(Boolean);
  },
};
