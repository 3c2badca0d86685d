// The current chain head, shared by all pages: the best and the finalized block.

import { h } from "./dom.js";
import { finalityClock } from "../components/common.js";
import * as coverage from "../components/coverage.js";

const POLL_MS = 3000;
/** Over a WebSocket, only to notice that the node falls behind: no block announces that. */
const LIVE_POLL_MS = 15_000;
const MAX_BLOCKS = 64;

export class ChainHead extends EventTarget {
  constructor(rpc) {
    super();
    this.rpc = rpc;
    this.statistics = null;
    this.best = null;
    this.finalized = null;
    this.listeners = new Set();
    rpc.subscribe("explorer_subscribeBlocks", [], (block) => this.onBest(block));
    rpc.subscribe("chain_subscribeFinalizedHeads", [], (header) => this.onFinal(header));
    rpc.addEventListener("restored", () => this.refresh());
    rpc.addEventListener("state", () => this.refresh());
    setInterval(() => (rpc.state !== "live" || coverage.findLag()) && this.refresh(), POLL_MS);
    setInterval(() => rpc.state === "live" && this.refresh(), LIVE_POLL_MS);
    this.refresh();
  }

  /** Call `handler(summary | null)` for every new best block, and (null) when finality moved or blocks were missed. */
  onBlock(handler) {
    this.listeners.add(handler);
    return () => this.listeners.delete(handler);
  }

  notify(summary) {
    finalityClock.finalized = this.finalized?.number ?? null;
    this.dispatchEvent(new Event("change"));
    for (const listener of this.listeners) listener(summary);
  }

  /** A syncing node imports blocks faster than pages can be drawn, so they follow it by polling instead. */
  get #isSyncing() {
    return coverage.findLag()?.word === "syncing";
  }

  onBest(summary) {
    if (this.#isSyncing) return;
    this.best = { number: Number(summary.number), hash: summary.hash };
    this.notify(summary);
  }

  onFinal(header) {
    if (this.#isSyncing) return;
    this.finalized = { number: Number(header.number), hash: header.hash };
    this.notify(null);
  }

  /** Fetch the statistics. Without a WebSocket, this polling is what updates the page. */
  async refresh() {
    let statistics;
    try {
      statistics = await this.rpc.call("explorer_statistics", []);
    } catch {
      return;
    }
    const before = `${this.best?.hash} ${this.finalized?.hash}`;
    const lagBefore = coverage.findLag()?.word;
    this.statistics = statistics;
    coverage.nodeStatus.statistics = statistics;
    if (coverage.findLag()?.word !== lagBefore) this.dispatchEvent(new Event("lag"));
    finalityClock.milliseconds = statistics.blockMilliseconds;
    this.best = { number: Number(statistics.best.number), hash: statistics.best.hash };
    this.finalized = { number: Number(statistics.finalized.number), hash: statistics.finalized.hash };
    if (before !== `${this.best.hash} ${this.finalized.hash}`) this.notify(null);
    else this.dispatchEvent(new Event("change"));
  }
}

/** Merge block summaries, newest first. A fresh block replaces a known one of the same height. */
export function mergeBlocks(known, fresh, limit = MAX_BLOCKS) {
  const byHash = new Map([...known, ...fresh].map((block) => [block.hash, block]));
  const byNumber = new Map();
  for (const block of byHash.values()) byNumber.set(Number(block.number), block);
  return [...byNumber.values()].sort((a, b) => Number(b.number) - Number(a.number)).slice(0, limit);
}

export const finalityLag = (chainHead) =>
  chainHead.best && chainHead.finalized ? chainHead.best.number - chainHead.finalized.number : null;

export const heightText = (chainHead) =>
  chainHead.best ? h("span", { class: "num" }, `#${chainHead.best.number}`) : null;
