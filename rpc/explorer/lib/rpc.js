// The page's connection to the node that served it. It reconnects as soon as the tab becomes visible.

import { Client, NodeDown, RpcError } from "../client/index.js";

export { NodeDown, RpcError };

/** The node's URL, without a final slash. Behind a proxy it may have a path. */
export const NODE_URL = new URL("..", import.meta.url).href.slice(0, -1);
export const NO_INDEX = -32002;
export const UNKNOWN = -32001;
const INVALID_PARAMS = -32602;
const PROBE_MS = 10_000;

export const isUnknown = (error) => error instanceof RpcError && [UNKNOWN, INVALID_PARAMS].includes(error.code);

/** Whether the node is up, and refuses this page's origin. A failed WebSocket does not tell a script why. */
async function isOriginRefused() {
  try {
    const body = JSON.stringify({ jsonrpc: "2.0", id: 0, method: "system_health" });
    const response = await fetch(`${NODE_URL}/`, { method: "POST", body, signal: AbortSignal.timeout(PROBE_MS) });
    return response.status === 403 && (await response.text()).includes("--rpc-cors");
  } catch {
    return false;
  }
}

/** It has one more event than a client: "refusal", when `isRefused` changes. */
export class Rpc extends Client {
  isRefused = false;
  #probeTimer;

  constructor() {
    // No retries: a page reports at once that the node is down, and reloads when it is back.
    super(`${NODE_URL}/`, { patience: 0 });
    this.addEventListener("state", () => this.#checkOrigin());
    addEventListener("online", () => this.hurry());
    document.addEventListener("visibilitychange", () => document.visibilityState === "visible" && this.hurry());
  }

  /** Keeps asking while the node is down, since it may come back with other options. */
  async #checkOrigin() {
    const isRefused = this.state === "down" && (await isOriginRefused()) && this.state === "down";
    if (isRefused !== this.isRefused) {
      this.isRefused = isRefused;
      this.dispatchEvent(new Event("refusal"));
    }
    clearTimeout(this.#probeTimer);
    if (this.state === "down") this.#probeTimer = setTimeout(() => this.#checkOrigin(), PROBE_MS);
  }
}
