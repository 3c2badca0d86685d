// Runtime versions: the active one, the next upgrade, and which validators are ready for it.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { READINESS } from "../lib/labels.js";

/** The version in force, for a line; one that no release has settled may still change. */
export const activeRuntime = (rules) => [
  ui.number(rules.version),
  rules.isReleased ? null : h("span", { class: "dim" }, " (draft)"),
];

/** The next change of the rules, or null. */
export const nextUpgrade = (rules) => rules?.upgrades?.[0] ?? null;

const isReady = (validator, upgrade) => validator.newestRules >= upgrade.version;

/** A column of the table of validators: who is ready for the next rules. */
export const readyColumn = (upgrade) => ({
  head: `Runtime ${format.grouped(upgrade.version)}`,
  cell: (validator) => ui.enumBadge(READINESS, isReady(validator, upgrade) ? "ready" : "unknown"),
});

/** The next rules: from when on they hold, how much of the stake is ready, and what is wrong with that. */
export function upgradePanel(upgrade) {
  const ratio = Number(upgrade.totalStake) ? (100 * Number(upgrade.readyStake)) / Number(upgrade.totalStake) : 0;
  return ui.section(
    `Upgrade to runtime version ${format.grouped(upgrade.version)}`,
    "the mark is at two thirds of the stake",
    h("p", {}, "The upgrade activates at ", ui.deadline(upgrade.height), ". Nodes without this runtime version stop at that block."),
    ui.shareBar("ready", ratio, 200 / 3, `${Math.floor(ratio)}\u202f% of the stake`),
    upgrade.isKnown
      ? null
      : ui.notice("error", "This node does not have this runtime version", h("p", {}, "Install a newer release before that block.")),
  );
}
