// Runtime versions: the active one, the next upgrade, and which validators are ready for it.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { READINESS } from "../lib/labels.js";

/** The version in force, for a line; one that no release has settled may still change. */
export const rulesInForce = (rules) => [
  p.number(rules.version),
  rules.isReleased ? null : h("span", { class: "dim" }, " (draft)"),
];

/** The next change of the rules, or null. */
export const nextUpgrade = (rules) => rules?.upgrades?.[0] ?? null;

const isReady = (validator, upgrade) => validator.newestRules >= upgrade.version;

/** A column of the table of validators: who is ready for the next rules. */
export const readyColumn = (upgrade) => ({
  head: `Runtime ${f.grouped(upgrade.version)}`,
  cell: (one) => p.wordBadge(READINESS, isReady(one, upgrade) ? "ready" : "unknown"),
});

/** The next rules: from when on they hold, how much of the stake is ready, and what is wrong with that. */
export function upgradePanel(upgrade) {
  const ratio = Number(upgrade.totalStake) ? (100 * Number(upgrade.readyStake)) / Number(upgrade.totalStake) : 0;
  return p.section(
    `Upgrade to runtime version ${f.grouped(upgrade.version)}`,
    "the mark is at two thirds of the stake",
    h("p", {}, "The upgrade activates at ", p.until(upgrade.height), ". Nodes without this runtime version stop at that block."),
    p.shareBar("ready", ratio, 200 / 3, `${Math.floor(ratio)}\u202f% of the stake`),
    upgrade.isKnown
      ? null
      : p.notice("error", "This node does not have this runtime version", h("p", {}, "Install a newer release before that block.")),
  );
}
