// The council: members and runners-up by support, and the votes on each motion.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { when } from "../lib/clock.js";
import { inShort, purpose } from "./decision.js";

const seat = (one, most) =>
  h(
    "li",
    { class: one.isMember ? "member seated" : "member", key: one.account },
    h("span", { class: "member-who" }, p.account(one.account)),
    h(
      "span",
      { class: "member-bar", "aria-hidden": "true" },
      h("span", { style: { width: `${most ? (100 * Number(one.support)) / most : 0}%` } }),
    ),
    p.amount(one.support, { rounding: "nearest", unit: false }),
  );

/** Members, seats that are free, and runners-up, each with its support. */
export function seats(council) {
  const members = council.accounts.filter((one) => one.isMember);
  const next = council.runnersUp ?? [];
  const place = (one) => (next.includes(one.account) ? next.indexOf(one.account) : next.length);
  const others = council.accounts.filter((one) => !one.isMember).sort((one, other) => place(one) - place(other));
  const most = Math.max(...council.accounts.map((one) => Number(one.support)), 0);
  const free = Math.max(council.seats - members.length, 0);
  return [
    h(
      "ol",
      { class: "members", "aria-label": "Members" },
      members.map((one) => seat(one, most)),
      free ? h("li", { class: "member free", key: "free" }, f.count(free, "vacant seat")) : null,
    ),
    others.length
      ? [
          h("h3", { class: "next-in-line" }, "Runners-up and other candidates"),
          h(
            "ol",
            { class: "members", "aria-label": "Runners-up" },
            others.slice(0, 16).map((one) => seat(one, most)),
          ),
        ]
      : null,
  ];
}

/** What a motion is about. `payments` are those that the treasury knows. */
export function subject(motion, payments) {
  if (motion.action === "PutToVote") return [motion.urgent ? "Start a fast-track referendum: " : "Start a referendum: ", inShort(motion.decision)];
  const verb = motion.action === "ApprovePayment" ? "Pay " : "Reject ";
  const asked = payments.find((one) => one.number === motion.request);
  if (!asked) return `${verb}treasury request ${motion.request}`;
  return [
    verb,
    p.amount(asked.pay.amount),
    " for ",
    p.account(asked.pay.to),
    ": ",
    purpose(asked.pay.purpose),
  ];
}

/** One sign for each seat: for, against, or silent so far. */
function stand(motion, members) {
  const count = motion.ayes.length;
  const signs = members.map((one) =>
    motion.ayes.includes(one.account) ? "aye" : motion.nays.includes(one.account) ? "nay" : "silent",
  );
  const label = `${count} for, ${motion.nays.length} against, ${motion.needed} needed`;
  return h(
    "span",
    { class: "signs", role: "img", "aria-label": label, title: label },
    signs.sort().map((sign) => h("span", { class: `sign-of ${sign}` })),
    h("span", { class: "dim small" }, ` ${count} of ${motion.needed}`),
  );
}

export const motions = (council, payments, clock) => {
  const members = council.accounts.filter((one) => one.isMember);
  return h(
    "ul",
    { class: "agenda" },
    council.motions.map((one) =>
      h(
        "li",
        { key: `motion-${one.number}` },
        h("span", { class: "agenda-when" }, stand(one, members)),
        h("span", {}, subject(one, payments), h("span", { class: "dim" }, " · ends ", when(clock, one.end))),
      ),
    ),
  );
};
