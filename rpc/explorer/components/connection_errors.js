// The error pages for a node that does not respond, or refuses the page's origin.

import { h } from "../lib/dom.js";
import * as ui from "./common.js";
import { NODE_URL } from "../lib/rpc.js";

export const nodeDown = (rpc) => [
  ui.heading("Connection", "The node is not responding"),
  ui.notice(
    "error",
    "Cannot connect to the node",
    h(
      "p",
      {},
      "The node that served this page has stopped, is starting, or is unreachable. The page retries automatically and loads as soon as the node responds.",
    ),
    h("p", {}, h("button", { type: "button", on: { click: () => rpc.hurry() } }, "Retry now")),
  ),
];

/** A join URL needs no browser, so whoever opened one can use it all the same. */
function joinNotice() {
  if (!/^#\/join\/0x[0-9a-f]{64}$/i.test(location.hash)) return null;
  return ui.notice(
    "plain",
    "You can still join this network",
    ui.command(`solvent node --join ${NODE_URL}/${location.hash}`, "command"),
  );
}

export const originRefused = () =>
  [
    ui.heading("Connection", "The node does not allow this address"),
    ui.notice(
      "error",
      "If you run the node, restart it with this option",
      ui.command(`--rpc-cors ${location.origin}`, "option"),
      h("p", {}, "Otherwise ask its operator, or open the node by its IP address. This page retries automatically."),
      h(
        "p",
        {},
        "Anybody can point a host name at a node (DNS rebinding), so it answers browsers only under the names that it was given.",
      ),
    ),
    joinNotice(),
  ].filter(Boolean);
