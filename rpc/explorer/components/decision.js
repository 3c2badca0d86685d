// The subject of a referendum, proposal or motion: what it changes, from what to what, and for whom.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";

const capitalize = (text) => format.sanitize(text, 200).replace(/^./, (first) => first.toUpperCase());

/** A payment's purpose, which is untrusted text. */
export const paymentPurpose = (text) => h("bdi", { class: "purpose" }, format.sanitize(text, 200));

const arrow = () =>
  h("span", { class: "arrow" }, h("span", { "aria-hidden": "true" }, "→"), h("span", { class: "offscreen" }, "to"));

/** A node says "240 blocks (4 minutes)"; here the time alone reads better. */
const parameterValue = (text) => /^[\d,]+ blocks? \((.+)\)$/.exec(text)?.[1] ?? format.sanitize(text, 80);

const changeText = (change) => [
  change.shownBefore === null
    ? null
    : [
        h("span", { class: "before", title: change.shownBefore }, parameterValue(change.shownBefore)),
        " ",
        arrow(),
        " ",
      ],
  h("strong", { title: change.shownAfter }, parameterValue(change.shownAfter)),
];

/** The decision for one line of a list. */
export function decisionSummary(decision) {
  if (decision.kind === "SetParameters" && decision.changes.length) {
    const [first, ...others] = decision.changes;
    const rest = others.length ? `, and ${format.count(others.length, "other change")}` : null;
    return [capitalize(first.words), ": ", changeText(first), rest];
  }
  if (decision.kind === "Pay")
    return [
      ui.amount(decision.pay.amount),
      " for ",
      ui.account(decision.pay.to),
      ": ",
      paymentPurpose(decision.pay.purpose),
    ];
  if (decision.kind === "ScheduleRules") return `Upgrade to runtime version ${format.grouped(decision.rules[0])}`;
  if (decision.kind === "CancelReferendum") return ["Cancel referendum ", ui.referendum(decision.referendum)];
  return capitalize(decision.summary);
}

const headline = (title, value, note) =>
  h(
    "div",
    { class: "change" },
    h("h3", {}, title),
    value ? h("p", { class: "change-value" }, value) : null,
    note ? h("p", { class: "dim small" }, note) : null,
  );

const instalmentsText = (parts) => (parts.length > 1 ? `, in ${parts.length} instalments` : "");

/** The decision as the headline of its vote. */
export function decisionHeadline(decision) {
  if (decision.kind === "SetParameters" && decision.changes.length)
    return decision.changes.map((change, index, all) =>
      // What several changes apply to is said once, after the last of them.
      headline(
        capitalize(change.words),
        changeText(change),
        change.applies === all[index + 1]?.applies ? null : capitalize(change.applies),
      ),
    );
  if (decision.kind === "Pay") {
    const { pay } = decision;
    const note = ["from the treasury to ", ui.account(pay.to), instalmentsText(pay.parts)];
    return headline(paymentPurpose(pay.purpose), ui.amount(pay.amount), note);
  }
  if (decision.kind === "ScheduleRules")
    return headline(
      "Runtime upgrade",
      ["version ", h("strong", {}, format.grouped(decision.rules[0]))],
      "Activates once validators with enough stake support this version",
    );
  return headline(decisionSummary(decision));
}
