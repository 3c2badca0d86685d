// The governance pages: referenda, upcoming decisions, the council and the treasury.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { notFound } from "../components/tables.js";
import { clockOf, relativeTime } from "../lib/clock.js";
import { motionList, councilList, motionSubject } from "../components/council.js";
import { decisionHeadline, decisionSummary, paymentPurpose } from "../components/decision.js";
import { feedOf } from "../components/feed.js";
import { treasuryChart, treasuryLegend } from "../components/treasury_chart.js";
import {
  ballotBar,
  isOpen,
  quorumChart,
  timeLeft,
  referendumBadge,
  referendumTrack,
  thresholdText,
} from "../components/referendum.js";
import { PAYMENT_STATUS, REFERENDUM_STATUS } from "../lib/labels.js";
import * as coverage from "../components/coverage.js";

async function load(context) {
  const votes = feedOf(
    context,
    "votes",
    (cursor) => context.call("governance_referenda", { limit: 50, cursor }),
    (referendum) => referendum.number,
  );
  const [status, proposals, council, treasury, income] = await Promise.all([
    context.call("governance_status", []),
    context.call("governance_proposals", []),
    context.call("governance_council", []),
    context.call("governance_treasury", []),
    context.callIndexed("governance_income", []),
    votes.refresh(),
  ]);
  return { status, proposals, council, treasury, income, votes };
}

// --- upcoming decisions

function agendaOf({ status, proposals, council, treasury, votes }) {
  const name = (referendum) => ["Referendum ", ui.referendum(referendum.number)];
  const due = treasury.due[0];
  return [
    ...votes.items
      .filter(isOpen)
      .map((referendum) => [referendum.end, name(referendum), ["closes: ", decisionSummary(referendum.decision)]]),
    ...votes.items
      .filter((referendum) => referendum.status === "passed")
      .map((referendum) => [
        referendum.effective,
        name(referendum),
        ["is enacted: ", decisionSummary(referendum.decision)],
      ]),
    ...council.motions.map((motion) => [
      motion.end,
      "Council motion",
      ["closes: ", motionSubject(motion, treasury.payments)],
    ]),
    proposals.length && [status.nextLaunch, "Next referendum", ["starts: ", decisionSummary(proposals[0].decision)]],
    due && [due.height, "Treasury", ["pays ", ui.amount(due.amount), " to ", ui.account(due.to)]],
    [council.termEnd, "Council election", null],
  ]
    .filter(Boolean)
    .sort((entry, other) => Number(entry[0]) - Number(other[0]));
}

const agenda = (data, clock) =>
  h(
    "ol",
    { class: "agenda" },
    agendaOf(data).map(([height, who, what]) =>
      h(
        "li",
        {},
        h("span", { class: "agenda-when" }, relativeTime(clock, height)),
        h("span", {}, h("strong", {}, who), " ", what),
      ),
    ),
  );

// --- votes

const voteCard = (referendum, clock) =>
  h(
    "article",
    { class: "vote", key: `vote-${referendum.number}` },
    h(
      "div",
      { class: "vote-head" },
      h("a", { class: "num", href: ui.href("referendum", referendum.number) }, `Referendum #${referendum.number}`),
      referendumBadge(referendum),
      timeLeft(referendum, clock),
    ),
    decisionHeadline(referendum.decision),
    ballotBar(referendum),
  );

const decidedColumns = (clock) => [
  { head: "Referendum", cell: (referendum) => ui.referendum(referendum.number) },
  { head: "Subject", wide: true, cell: (referendum) => decisionSummary(referendum.decision) },
  { head: "Result", cell: (referendum) => ui.enumBadge(REFERENDUM_STATUS, referendum.status) },
  {
    head: "Yes",
    num: true,
    hide: true,
    cell: (referendum) => h("span", { class: "num" }, format.percent(referendum.share, 1e9)),
  },
  { head: "Ended", hide: true, cell: (referendum) => relativeTime(clock, referendum.end) },
];

/** Proposals by their deposits. The first becomes the next referendum. */
function proposalList(proposals) {
  const maximum = Number(proposals[0]?.total ?? 1);
  return h(
    "ol",
    { class: "ranks" },
    proposals.map((proposal) =>
      h(
        "li",
        { key: `proposal-${proposal.number}` },
        h("span", { class: "rank-what" }, decisionSummary(proposal.decision)),
        h(
          "span",
          { class: "rank-money" },
          h(
            "span",
            { class: "meter wide", "aria-hidden": "true" },
            h("span", { style: { width: `${(100 * Number(proposal.total)) / maximum}%` } }),
          ),
          ui.amount(proposal.total),
          h("span", { class: "dim small" }, ` from ${format.count(new Set(proposal.backers).size, "account")}`),
        ),
      ),
    ),
  );
}

// --- the treasury

/** A payment's purpose and recipient. */
const paymentSubject = (to, why) => [paymentPurpose(why), ui.account(to)];

const dueColumns = (clock) => [
  { head: "When", cell: (payment) => relativeTime(clock, payment.height) },
  { head: "For", wide: true, cell: (payment) => paymentSubject(payment.to, payment.purpose) },
  { head: "Amount", num: true, cell: (payment) => ui.amount(payment.amount) },
];

const paymentColumns = [
  { head: "Status", cell: (payment) => ui.enumBadge(PAYMENT_STATUS, payment.status) },
  { head: "For", wide: true, cell: (payment) => paymentSubject(payment.pay.to, payment.pay.purpose) },
  { head: "Paid", num: true, hide: true, cell: (payment) => ui.amount(payment.paid) },
  { head: "Requested", num: true, cell: (payment) => ui.amount(payment.pay.amount) },
];

const treasurySection = ({ treasury, income }, clock) =>
  ui.section(
    "Treasury",
    [
      h("span", {}, "balance ", ui.amount(treasury.balance)),
      treasury.councilBudget
        ? h("span", {}, "· council budget ", ui.roundedAmount(treasury.councilBudget, "down"))
        : null,
    ],
    h(
      "div",
      { class: "halves" },
      income === null
        ? ui.noIndex("The treasury's income history")
        : h(
            "div",
            {},
            treasuryChart(income, treasury.due, clock),
            treasuryLegend(income, treasury),
            coverage.missingNote("income and payments", coverage.nodeStatus.statistics?.indexed?.from),
          ),
      h(
        "div",
        {},
        h("h3", {}, "Upcoming payments"),
        ui.table("Upcoming payments", dueColumns(clock), treasury.due.slice(0, 6), {
          empty: "No payments are due.",
        }),
      ),
    ),
    h("h3", {}, "Requests and payments"),
    ui.table("Payments", paymentColumns, treasury.payments.slice(0, 20), {
      key: (payment) => payment.number,
      empty: "No treasury requests yet.",
    }),
  );

// --- the page

const inactiveNotice = () =>
  ui.notice(
    "plain",
    "Governance is not active on this chain",
    h("p", {}, "Referenda and the council require runtime version 2 or later."),
  );

function votesView(data, clock, context) {
  const { votes, proposals, council, status, treasury } = data;
  const open = votes.items.filter(isOpen).sort((referendum, other) => Number(referendum.end) - Number(other.end));
  const closed = votes.items.filter((referendum) => !isOpen(referendum));
  return h(
    "div",
    { class: "split" },
    h(
      "div",
      {},
      ui.section(
        "Open referenda",
        null,
        open.length
          ? open.map((referendum) => voteCard(referendum, clock))
          : h("p", { class: "empty" }, "No open referenda. Submit a proposal with `solvent gov propose`."),
      ),
      proposals.length
        ? ui.section(
            "Proposals",
            ["the top one becomes a referendum ", relativeTime(clock, status.nextLaunch)],
            proposalList(proposals),
          )
        : null,
      closed.length
        ? ui.section(
            "Closed referenda",
            "newest first",
            ui.table("Closed referenda", decidedColumns(clock), closed, { key: (referendum) => referendum.number }),
            votes.button(context),
          )
        : null,
    ),
    h(
      "div",
      {},
      ui.section("Upcoming", null, agenda(data, clock)),
      ui.section("Council", ["next election ", relativeTime(clock, council.termEnd)], councilList(council)),
      council.motions.length
        ? ui.section("Council motions", null, motionList(council, treasury.payments, clock))
        : null,
    ),
  );
}

export const governancePage = {
  name: "governance",
  title: () => "Governance",
  notFound: (id) => notFound("Referendum", id),
  load,
  watch: (context) => context.onBlock(() => context.reload()),
  view: (data, context) => {
    const clock = clockOf(data.status);
    return [
      ui.heading("Network", "Governance"),
      data.status.isPossible ? votesView(data, clock, context) : inactiveNotice(),
      treasurySection(data, clock),
    ];
  },
};

export const referendumPage = {
  name: "referendum",
  title: ({ referendum }) => `Referendum #${referendum.number}`,
  notFound: (id) => notFound("Referendum", id),
  load: async (context, id) => {
    const [referendum, status] = await Promise.all([
      context.call("governance_referendum", [/^\d+$/.test(id) ? Number(id) : id]),
      context.call("governance_status", []),
    ]);
    return referendum && { referendum, status };
  },
  watch: (context) => context.onBlock(() => context.reload()),
  view: ({ referendum, status }) => {
    const clock = clockOf(status);
    return [
      ui.heading(
        "Referendum",
        `#${referendum.number}`,
        referendumBadge(referendum),
        timeLeft(referendum, clock),
        isOpen(referendum) ? h("a", { href: ui.href("send", "vote", referendum.number) }, "vote") : null,
      ),
      h("section", { class: "panel vote-alone" }, decisionHeadline(referendum.decision), ballotBar(referendum)),
      referendum.decision.problem
        ? ui.notice(
            "error",
            "This cannot be enacted in the current state",
            h("p", {}, format.sanitize(referendum.decision.problem)),
          )
        : null,
      ui.section("Progress", null, referendumTrack(referendum, clock)),
      ui.section(
        "Approval threshold",
        null,
        h("div", { class: "halves" }, quorumChart(referendum), h("p", {}, thresholdText(referendum))),
      ),
    ].filter(Boolean);
  },
};
