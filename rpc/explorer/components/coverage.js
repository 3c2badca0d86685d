// What the node does not know: newer blocks while it is behind, and older events after a warp sync or pruning.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";

/** The node's latest statistics, set by `lib/chain_head.js`. */
export const nodeStatus = { statistics: null };

const blockName = (height) => `block ${format.grouped(Number(height))}`;

function describeSync({ stage, currentBlock, highestBlock, stateDownloaded, remainingSeconds }) {
  if (stage === "connecting") return "This node is looking for peers.";
  const target = highestBlock > currentBlock ? ` to ${blockName(highestBlock)}` : "";
  const activity = {
    checkpoint: ": looking for its checkpoint",
    proofs: ": verifying the validator sets",
    state: `: ${Math.floor(100 * stateDownloaded)}% of the state downloaded`,
  };
  const remaining = remainingSeconds ? `, about ${format.durationInWords(1000 * remainingSeconds)} left` : "";
  return `This node is syncing${target}${activity[stage] ?? ""}${remaining}.`;
}

/** Why pages may be out of date, as `{word, text}`; null if the node is current. */
export function findLag(statistics = nodeStatus.statistics) {
  if (!statistics) return null;
  const { isSyncing, sync, best, indexed } = statistics;
  const age = sync.staleSeconds ? `, which is ${format.duration(1000 * sync.staleSeconds)} old` : "";
  const shown = `Pages show the chain as of ${blockName(best.number)}${age}.`;
  if (isSyncing) return { word: "syncing", text: `${describeSync(sync)} ${shown}` };
  if (sync.staleSeconds) return { word: "stalled", text: `This node receives no new blocks. ${shown}` };
  if (indexed && Number(indexed.number) < Number(best.number)) {
    const text = `This node is building its index. Lists, totals and the search end at ${blockName(indexed.number)}.`;
    return { word: "indexing", text };
  }
  return null;
}

/** Whether the node knows that it lacks newer data. A stalled one has all that its peers have. */
export const isCatchingUp = () => ["syncing", "indexing"].includes(findLag()?.word);

/** " since block 12" for a total that lacks earlier events, and otherwise nothing. */
export const since = (indexedFrom) => (Number(indexedFrom) ? ` since ${blockName(indexedFrom)}` : "");

/** A value, followed by the block from which it counts if that is not genesis. */
export const withSince = (value, indexedFrom) =>
  Number(indexedFrom) ? [value, h("span", { class: "dim" }, since(indexedFrom))] : value;

/** When something began that is older than the node's events. */
export const before = (indexedFrom) => h("span", { class: "dim" }, `before ${blockName(indexedFrom)}`);

/** A note that earlier `things` are missing; null if none are. */
export const missingNote = (things, indexedFrom) =>
  Number(indexedFrom)
    ? h("p", { class: "dim" }, `This node does not know ${things} before ${blockName(indexedFrom)}.`)
    : null;

/** The text of an empty list. It is `certain` only if the node knows the whole chain. */
export function emptyText(certain, indexedFrom = null) {
  if (isCatchingUp()) return "Unknown until this node has caught up.";
  return Number(indexedFrom) ? `None${since(indexedFrom)}.` : certain;
}
