// The subject of a referendum, proposal or motion: what it changes, from what to what, and for whom.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";

const sentence = (text) => f.clean(text, 200).replace(/^./, (first) => first.toUpperCase());

/** What somebody wrote about a payment: text, whatever it says. */
export const purpose = (text) => h("bdi", { class: "purpose" }, f.clean(text, 200));

const arrow = () =>
  h("span", { class: "arrow" }, h("span", { "aria-hidden": "true" }, "→"), h("span", { class: "offscreen" }, "to"));

/** A node says "240 blocks (4 minutes)"; here the time alone reads better. */
const shown = (text) => /^[\d,]+ blocks? \((.+)\)$/.exec(text)?.[1] ?? f.clean(text, 80);

const change = (one) => [
  one.shownBefore === null
    ? null
    : [h("span", { class: "before", title: one.shownBefore }, shown(one.shownBefore)), " ", arrow(), " "],
  h("strong", { title: one.shownAfter }, shown(one.shownAfter)),
];

/** The decision for one line of a list. */
export function inShort(decision) {
  if (decision.kind === "SetParameters" && decision.changes.length) {
    const [first, ...others] = decision.changes;
    const rest = others.length ? `, and ${f.count(others.length, "other change")}` : null;
    return [sentence(first.words), ": ", change(first), rest];
  }
  if (decision.kind === "Pay")
    return [
      p.amount(decision.pay.amount),
      " for ",
      p.account(decision.pay.to),
      ": ",
      purpose(decision.pay.purpose),
    ];
  if (decision.kind === "ScheduleRules") return `Upgrade to runtime version ${f.grouped(decision.rules[0])}`;
  if (decision.kind === "CancelReferendum") return ["Cancel referendum ", p.referendum(decision.referendum)];
  return sentence(decision.summary);
}

const large = (title, value, note) =>
  h(
    "div",
    { class: "change" },
    h("h3", {}, title),
    value ? h("p", { class: "change-value" }, value) : null,
    note ? h("p", { class: "dim small" }, note) : null,
  );

const inParts = (parts) => (parts.length > 1 ? `, in ${parts.length} instalments` : "");

/** The decision as the headline of its vote. */
export function atLarge(decision) {
  if (decision.kind === "SetParameters" && decision.changes.length)
    return decision.changes.map((one, place, all) =>
      // What several changes apply to is said once, after the last of them.
      large(sentence(one.words), change(one), one.applies === all[place + 1]?.applies ? null : sentence(one.applies)),
    );
  if (decision.kind === "Pay") {
    const { pay } = decision;
    const note = ["from the treasury to ", p.account(pay.to), inParts(pay.parts)];
    return large(purpose(pay.purpose), p.amount(pay.amount), note);
  }
  if (decision.kind === "ScheduleRules")
    return large(
      "Runtime upgrade",
      ["version ", h("strong", {}, f.grouped(decision.rules[0]))],
      "Activates once validators with enough stake support this version",
    );
  return large(inShort(decision));
}
