// The jackpots page: witnesses that are open to challenges, their rewards, and past results.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { timeline } from "../components/timeline.js";
import * as coverage from "../components/coverage.js";

const columns = [
  { head: "Verifier", cell: (witness) => ui.account(witness.verifier) },
  { head: "Task", hide: true, cell: (witness) => ui.task(witness.task) },
  {
    head: "Replayed",
    hide: true,
    cell: (witness) => ui.numberList(witness.segments),
  },
  { head: "Jackpot", num: true, cell: (witness) => ui.roundedAmount(witness.jackpot) },
  { head: "Challenges", num: true, cell: (witness) => ui.number(witness.commitments) },
  {
    head: "Deadline",
    cell: (witness) => [
      witness.phase === "revealing" ? h("span", { class: "dim" }, "reveal phase, ") : null,
      ui.deadline(witness.until),
    ],
  },
];

async function load(context) {
  const open = feedOf(
    context,
    "open",
    (cursor) => context.callIndexed("jackpot_open", { limit: 25, cursor }),
    (witness) => `${witness.task}${witness.verifier}`,
  );
  const found = feedOf(
    context,
    "found",
    (cursor) => context.callIndexed("explorer_events", { kind: "jackpot", limit: 25, cursor }),
    (event) => `${event.blockHash}${event.index}`,
  );
  const [terms] = await Promise.all([context.call("jackpot_terms", []), open.refresh(), found.refresh()]);
  return { terms, open, found };
}

const view = ({ terms, open, found }, context) => [
  ui.heading("Market", "Jackpots"),
  h(
    "p",
    { class: "lede" },
    `Jackpots reward whistleblowers for checking verifiers. With each audit, a verifier posts a witness: a state root that only a replay produces. In 1 of ${format.grouped(terms.rarity)} audits, the protocol requires a false witness (a forced error). A whistleblower who replays the same segments and detects it is paid from the pot. A verifier that posts a false witness at any other time is slashed.`,
  ),
  ui.metrics([
    ["Pot", ui.amount(terms.pot), "funded by a share of every task's fee"],
    [
      "Jackpot",
      [format.grouped(terms.multiple), h("span", { class: "dim" }, " ×")],
      "the audit fee, at most 10 % of the pot",
    ],
    ["Challenge fee", ui.amount(terms.fee), "not refunded"],
    ["Challenge bond", ui.amount(terms.bond), "plus the audit fee, held until the reveal"],
  ]),
  ui.section(
    "Witnesses open to challenges",
    null,
    open.isMissing
      ? ui.noIndex("The list of open witnesses")
      : [
          ui.table("Open witnesses", columns, open.items, {
            key: (witness) => `${witness.task}${witness.verifier}`,
            empty: coverage.emptyText(
              "No witness is open to challenges. Witnesses open once a proof has passed its audits.",
              open.indexedFrom,
            ),
          }),
          open.button(context),
        ],
  ),
  ui.section(
    "Results",
    "newest first",
    found.isMissing
      ? ui.noIndex("The history of witnesses")
      : [
          found.items.length
            ? timeline(found.items)
            : h(
                "p",
                { class: "empty" },
                coverage.emptyText("No verifier has revealed its secret yet.", found.indexedFrom),
              ),
          found.button(context),
        ],
  ),
];

export const jackpotsPage = {
  name: "jackpots",
  title: () => "Jackpots",
  notFound: (id) => notFound("Jackpot", id),
  load,
  watch: (context) => context.onBlock(() => context.reload()),
  view,
};
