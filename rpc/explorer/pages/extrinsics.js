// Extrinsics: the newest, and one with its decoded arguments, events and fee.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { UNKNOWN } from "../lib/rpc.js";
import * as ui from "../components/common.js";
import { extrinsicColumns, groupRows, heartbeatKey, outcomeBadge, notFound } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { renderRecord, eventList } from "../components/value.js";
import * as coverage from "../components/coverage.js";

export const extrinsicsPage = {
  name: "extrinsics",
  indexedFeature: "The list of extrinsics",
  title: () => "Extrinsics",
  load: (context) =>
    feedOf(
      context,
      "extrinsics",
      (cursor) => context.call("explorer_extrinsics", { limit: 30, cursor }),
      (extrinsic) => extrinsic.hash + extrinsic.block,
    ).refresh(),
  watch: (context) => context.onBlock(() => context.reload()),
  view: (feed, context) => [
    ui.heading("Chain", "Extrinsics"),
    ui.section(
      "Newest first",
      "signed extrinsics only",
      ui.table("Extrinsics", extrinsicColumns, groupRows(feed.items, heartbeatKey), {
        key: (extrinsic) => extrinsic.hash,
        empty: coverage.emptyText("No signed extrinsics yet.", feed.indexedFrom),
      }),
      feed.button(context),
    ),
  ],
};

/** Dispatch errors explain themselves; the message is untrusted text like everything else. */
const failure = (error) =>
  error
    ? ui.notice(
        "error",
        [format.words(error.pallet), ": ", format.words(error.code)],
        h("p", {}, h("bdi", {}, format.sanitize(format.errorText(error), 1000))),
        h("p", { class: "dim" }, "The call's changes were reverted. The fee was still charged."),
      )
    : null;

/** In which blocks it could be included: an era of `period` blocks begins at every height of that `phase`. */
function eraText({ era, block }, best) {
  if (!era) return null;
  const [period, phase] = [Number(era.period), Number(era.phase)];
  if (!period) return "in any block";
  const at = Number(block ?? best ?? phase);
  const birth = Math.max(at - phase, 0) - (Math.max(at - phase, 0) % period) + phase;
  return `blocks ${format.grouped(birth + 1)} – ${format.grouped(birth + period - 1)}`;
}

/** A pending extrinsic has no result yet, and the node lacks that of a block which it has only downloaded. */
const hasResult = (extrinsic) => "ok" in extrinsic;

function resultBadge(extrinsic) {
  if (extrinsic.pending) return ui.badge("pending", "live", "pending");
  return hasResult(extrinsic) ? outcomeBadge(extrinsic) : null;
}

function events(extrinsic) {
  if (extrinsic.pending) return null;
  if (hasResult(extrinsic)) {
    return ui.section("Events", format.count(extrinsic.events.length, "event"), eventList(extrinsic.events));
  }
  const text =
    "This node downloaded the block after a warp sync, and has not executed it. It does not know whether the call " +
    "succeeded, nor its fee and events.";
  return ui.section("Result", "unknown", h("p", { class: "dim" }, text));
}

async function load(context, id) {
  const [, block, index] = /^(\d+)-(\d+)$/.exec(id) ?? [];
  if (block) return (await context.call("explorer_block", [Number(block)]))?.body[index] ?? null;
  try {
    return await context.call("explorer_extrinsic", [id]);
  } catch (error) {
    if (error.code !== UNKNOWN) throw error;
    return context.call("explorer_storedExtrinsic", [id]);
  }
}

function facts(extrinsic, best) {
  return ui.facts([
    ["hash", ui.hash(extrinsic.hash, { copy: "extrinsic hash", full: true })],
    extrinsic.pending
      ? ["block", ui.badge("pending", "live", "in the transaction pool")]
      : [
          "block",
          h(
            "span",
            {},
            ui.block(extrinsic.block),
            h("span", { class: "dim" }, `, index ${extrinsic.index} · `),
            ui.time(extrinsic.time, { both: true }),
          ),
        ],
    [
      "signer",
      extrinsic.signer
        ? ui.account(extrinsic.signer, { copy: true, full: true })
        : h("span", { class: "dim" }, "none (inherent)"),
    ],
    extrinsic.proxyFor ? ["proxy for", ui.account(extrinsic.proxyFor, { copy: true, full: true })] : null,
    !hasResult(extrinsic) || extrinsic.signer === null ? null : ["fee", ui.amount(extrinsic.fee)],
    extrinsic.tip === null ? null : ["tip", ui.amount(extrinsic.tip)],
    extrinsic.nonce === null ? null : ["nonce", ui.number(extrinsic.nonce)],
    eraText(extrinsic, best) ? ["valid", eraText(extrinsic, best)] : null,
    extrinsic.weight === undefined || extrinsic.weight === null
      ? null
      : [
          "weight",
          h(
            "span",
            { class: "num", title: `${format.grouped(extrinsic.weight)} ns on the reference core` },
            format.weight(extrinsic.weight),
          ),
        ],
    ["length", h("span", { class: "num" }, format.bytes(extrinsic.length))],
  ]);
}

function view(extrinsic, context) {
  return [
    ui.heading(
      "Extrinsic",
      [format.words(extrinsic.pallet), h("span", { class: "dim" }, " · "), format.words(extrinsic.call)],
      resultBadge(extrinsic),
      extrinsic.pending
        ? null
        : extrinsic.finalized
          ? ui.badge("finalized", "good", "final")
          : ui.badge("pending", "live", "not final"),
    ),
    facts(extrinsic, context.chainHead.best?.number),
    extrinsic.pending ? null : failure(extrinsic.error),
    ui.section("Arguments", null, renderRecord(extrinsic.arguments, extrinsic.pallet)),
    events(extrinsic),
  ].filter(Boolean);
}

export const extrinsicPage = {
  name: "extrinsic",
  indexedFeature: "Looking up an extrinsic",
  title: (extrinsic) => `${format.words(extrinsic.pallet)} ${format.words(extrinsic.call)}`,
  notFound: (id) => notFound("Extrinsic", id),
  load,
  watch: (context) => context.onBlock(() => !context.data?.finalized && context.reload()),
  view,
};
