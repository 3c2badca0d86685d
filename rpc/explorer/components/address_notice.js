// The notice for text that was meant as an address, and is none of this network.

import { h } from "../lib/dom.js";
import * as ui from "./common.js";
import { diagnoseAddress } from "../lib/addresses.js";

/** Null if `diagnoseAddress` finds nothing wrong. */
export function addressNotice(text) {
  const problem = diagnoseAddress(text);
  if (!problem) return null;
  return ui.notice(
    "plain",
    problem.title,
    h("p", {}, problem.advice),
    problem.address ? ui.facts([["same key here", ui.account(problem.address, { full: true, copy: true })]]) : null,
  );
}
