// Runtime versions: the active one, the next upgrade, and which validators are ready for it.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { READINESS } from "../lib/labels.js";

/** The active runtime version, marked as a draft if it is unreleased. */
export const activeRuntime = (rules) => [
  ui.number(rules.version),
  rules.isReleased ? null : h("span", { class: "dim" }, " (draft)"),
];

/** The next runtime upgrade, or null. */
export const nextUpgrade = (rules) => rules?.upgrades?.[0] ?? null;

const isReady = (validator, upgrade) => validator.newestRules >= upgrade.version;

/** The column that shows which validators support the next runtime version. */
export const readyColumn = (upgrade) => ({
  head: `Runtime ${format.grouped(upgrade.version)}`,
  cell: (validator) => ui.enumBadge(READINESS, isReady(validator, upgrade) ? "ready" : "unknown"),
});

/** The next upgrade: its height, the stake that is ready, and a warning if this node is not. */
export function upgradePanel(upgrade) {
  const ratio = Number(upgrade.totalStake) ? (100 * Number(upgrade.readyStake)) / Number(upgrade.totalStake) : 0;
  return ui.section(
    `Upgrade to runtime version ${format.grouped(upgrade.version)}`,
    "the mark is at two thirds of the stake",
    h(
      "p",
      {},
      "The upgrade activates at ",
      ui.deadline(upgrade.height),
      ". Nodes without this runtime version stop at that block.",
    ),
    ui.shareBar("ready", ratio, 200 / 3, `${Math.floor(ratio)}\u202f% of the stake`),
    upgrade.isKnown
      ? null
      : ui.notice(
          "error",
          "This node does not have this runtime version",
          h("p", {}, "Install a newer release before that block."),
        ),
  );
}
