// The page's connection to the node that served it. It reconnects as soon as the tab becomes visible.

import { Client, NodeDown, RpcError } from "../client/index.js";

export { NodeDown, RpcError };

export const NO_INDEX = -32002;
export const UNKNOWN = -32001;
const INVALID_PARAMS = -32602;

export const isUnknown = (error) => error instanceof RpcError && [UNKNOWN, INVALID_PARAMS].includes(error.code);

export class Rpc extends Client {
  constructor() {
    // Without patience: a page says at once that the node is gone, and reloads when it is back.
    super(new URL("/", location.href), { patience: 0 });
    addEventListener("online", () => this.hurry());
    document.addEventListener("visibilitychange", () => document.visibilityState === "visible" && this.hurry());
  }
}
