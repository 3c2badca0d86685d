// The council: members and runners-up by support, and the votes on each motion.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { relativeTime } from "../lib/clock.js";
import { decisionSummary, paymentPurpose } from "./decision.js";

const candidateRow = (candidate, maximum) =>
  h(
    "li",
    { class: candidate.isMember ? "member seated" : "member", key: candidate.account },
    h("span", { class: "member-who" }, ui.account(candidate.account)),
    h(
      "span",
      { class: "member-bar", "aria-hidden": "true" },
      h("span", { style: { width: `${maximum ? (100 * Number(candidate.support)) / maximum : 0}%` } }),
    ),
    ui.amount(candidate.support, { rounding: "nearest", unit: false }),
  );

/** Members, seats that are free, and runners-up, each with its support. */
export function councilList(council) {
  const members = council.accounts.filter((candidate) => candidate.isMember);
  const runnersUp = council.runnersUp ?? [];
  const rank = (candidate) =>
    runnersUp.includes(candidate.account) ? runnersUp.indexOf(candidate.account) : runnersUp.length;
  const others = council.accounts
    .filter((candidate) => !candidate.isMember)
    .sort((candidate, other) => rank(candidate) - rank(other));
  const maximum = Math.max(...council.accounts.map((candidate) => Number(candidate.support)), 0);
  const free = Math.max(council.seats - members.length, 0);
  return [
    h(
      "ol",
      { class: "members", "aria-label": "Members" },
      members.map((candidate) => candidateRow(candidate, maximum)),
      free ? h("li", { class: "member free", key: "free" }, format.count(free, "vacant seat")) : null,
    ),
    Number(council.leastSupport)
      ? h(
          "p",
          { class: "dim" },
          "At the next election, a seat needs a support of ",
          ui.roundedAmount(council.leastSupport, "up"),
          ".",
        )
      : null,
    others.length
      ? [
          h("h3", { class: "runners-up" }, "Runners-up and other candidates"),
          h(
            "ol",
            { class: "members", "aria-label": "Runners-up" },
            others.slice(0, 16).map((candidate) => candidateRow(candidate, maximum)),
          ),
        ]
      : null,
  ];
}

/** What a motion is about. `payments` are those that the treasury knows. */
export function motionSubject(motion, payments) {
  if (motion.action === "PutToVote")
    return [
      motion.urgent ? "Start a fast-track referendum: " : "Start a referendum: ",
      decisionSummary(motion.decision),
    ];
  const verb = motion.action === "ApprovePayment" ? "Pay " : "Reject ";
  const request = payments.find((payment) => payment.number === motion.request);
  if (!request) return `${verb}treasury request ${motion.request}`;
  return [
    verb,
    ui.amount(request.pay.amount),
    " for ",
    ui.account(request.pay.to),
    ": ",
    paymentPurpose(request.pay.purpose),
  ];
}

/** One mark for each member: yes, no, or not voted yet. */
function motionTally(motion, members) {
  const count = motion.ayes.length;
  const signs = members.map((member) =>
    motion.ayes.includes(member.account) ? "aye" : motion.nays.includes(member.account) ? "nay" : "silent",
  );
  const label = `${count} for, ${motion.nays.length} against, ${motion.needed} needed`;
  return h(
    "span",
    { class: "signs", role: "img", "aria-label": label, title: label },
    signs.sort().map((sign) => h("span", { class: `sign-of ${sign}` })),
    h("span", { class: "dim small" }, ` ${count} of ${motion.needed}`),
  );
}

export const motionList = (council, payments, clock) => {
  const members = council.accounts.filter((candidate) => candidate.isMember);
  return h(
    "ul",
    { class: "agenda" },
    council.motions.map((motion) =>
      h(
        "li",
        { key: `motion-${motion.number}` },
        h("span", { class: "agenda-when" }, motionTally(motion, members)),
        h(
          "span",
          {},
          motionSubject(motion, payments),
          h("span", { class: "dim" }, " · ends ", relativeTime(clock, motion.end)),
        ),
      ),
    ),
  );
};
