// The chain's clock, which times referenda and payments: converts its heights to relative times.

import { h } from "./dom.js";
import * as format from "./format.js";
import { finalityClock } from "../components/common.js";

/** The clock of a `governance_status`. It uses the measured block time, if there is one. */
export const clockOf = (status) => ({
  height: Number(status.clock),
  milliseconds: finalityClock.milliseconds || status.blockMilliseconds,
  isAt: (height) => Number(height) <= Number(status.clock),
});

/** The time until or since a height, without saying which: "3 minutes". */
export const timeTo = (clock, height) =>
  format.durationInWords(Math.abs(Number(height) - clock.height) * clock.milliseconds);

/** "in 3 minutes" or "3 minutes ago", with the height as a tooltip. */
export const relativeTime = (clock, height) =>
  h(
    "span",
    {
      class: "when",
      title: `clock height ${format.grouped(height)} (now ${format.grouped(clock.height)})`,
    },
    clock.isAt(height) ? `${timeTo(clock, height)} ago` : `in ${timeTo(clock, height)}`,
  );
