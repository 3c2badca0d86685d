// The jackpots page: witnesses that are open to challenges, their rewards, and past results.

import { h, p, f, unknown as missing } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { story } from "../components/timeline.js";

const columns = [
  { head: "Verifier", cell: (one) => p.account(one.verifier) },
  { head: "Task", hide: true, cell: (one) => p.task(one.task) },
  {
    head: "Replayed",
    hide: true,
    cell: (one) => h("span", { class: "numbers" }, one.segments.slice(0, 24).join(", ")),
  },
  { head: "Jackpot", num: true, cell: (one) => p.rounded(one.jackpot) },
  { head: "Challenges", num: true, cell: (one) => p.number(one.commitments) },
  {
    head: "Deadline",
    cell: (one) => [one.phase === "revealing" ? h("span", { class: "dim" }, "reveal phase, ") : null, p.until(one.until)],
  },
];

async function load(visit) {
  const open = feedOf(
    visit,
    "open",
    (cursor) => visit.indexed("jackpot_open", { limit: 25, cursor }),
    (one) => `${one.task}${one.verifier}`,
  );
  const found = feedOf(
    visit,
    "found",
    (cursor) => visit.indexed("explorer_events", { kind: "jackpot", limit: 25, cursor }),
    (one) => `${one.blockHash}${one.index}`,
  );
  const [terms] = await Promise.all([visit.call("jackpot_terms", []), open.refresh(), found.refresh()]);
  return { terms, open, found };
}

const view = ({ terms, open, found }, visit) => [
  p.heading("Market", "Jackpots"),
  h(
    "p",
    { class: "lede" },
    `Jackpots reward whistleblowers for checking verifiers. With each audit, a verifier posts a witness: a state root that only a replay produces. In 1 of ${f.grouped(terms.rarity)} audits, the protocol requires a false witness (a forced error). A whistleblower who replays the same segments and detects it is paid from the pot. A verifier that posts a false witness at any other time is slashed.`,
  ),
  p.figures([
    ["Pot", p.amount(terms.pot), "funded by a share of every task's fee"],
    [
      "Jackpot",
      [f.grouped(terms.multiple), h("span", { class: "dim" }, " ×")],
      "the audit fee, at most 10 % of the pot",
    ],
    ["Challenge fee", p.amount(terms.fee), "not refunded"],
    ["Challenge bond", p.amount(terms.bond), "plus the audit fee, held until the reveal"],
  ]),
  p.section(
    "Witnesses open to challenges",
    null,
    open.isMissing
      ? p.noIndex("The list of open witnesses")
      : [
          p.table("Open witnesses", columns, open.items, {
            key: (one) => `${one.task}${one.verifier}`,
            empty: "No witness is open to challenges. Witnesses open once a proof has passed its audits.",
          }),
          open.button(visit),
        ],
  ),
  p.section(
    "Results",
    "newest first",
    found.isMissing
      ? p.noIndex("The history of witnesses")
      : [
          found.items.length
            ? story(found.items)
            : h("p", { class: "empty" }, "No verifier has revealed its secret yet."),
          found.button(visit),
        ],
  ),
];

export const jackpots = {
  name: "jackpots",
  title: () => "Jackpots",
  unknown: (id) => missing("Jackpot", id),
  load,
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view,
};
