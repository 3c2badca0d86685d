// Extrinsics: the newest, and one with its decoded arguments, events and fee.

import { h, p, f, extrinsicColumns, fold, heartbeatOf, outcome, unknown as missing } from "../components/tables.js";
import { feedOf } from "../components/feed.js";
import { record, eventList } from "../components/value.js";

export const extrinsics = {
  name: "extrinsics",
  needs: "The list of extrinsics",
  title: () => "Extrinsics",
  load: (visit) =>
    feedOf(
      visit,
      "extrinsics",
      (cursor) => visit.call("explorer_extrinsics", { limit: 30, cursor }),
      (one) => one.hash + one.block,
    ).refresh(),
  watch: (visit) => visit.onBlock(() => visit.reload()),
  view: (feed, visit) => [
    p.heading("Chain", "Extrinsics"),
    p.section(
      "Newest first",
      "signed extrinsics only",
      p.table("Extrinsics", extrinsicColumns, fold(feed.items, heartbeatOf), {
        key: (one) => one.hash,
        empty: "No signed extrinsics yet.",
      }),
      feed.button(visit),
    ),
  ],
};

/** Dispatch errors explain themselves; the message is untrusted text like everything else. */
const failure = (error) =>
  error
    ? p.notice(
        "error",
        [f.words(error.pallet), ": ", f.words(error.code)],
        h("p", {}, h("bdi", {}, f.clean(f.errorText(error), 1000))),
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
  return `blocks ${f.grouped(birth + 1)} – ${f.grouped(birth + period - 1)}`;
}

function facts(one, best) {
  return p.facts([
    ["hash", p.hash(one.hash, { copy: "extrinsic hash", full: true })],
    one.pending
      ? ["block", p.badge("pending", "live", "in the transaction pool")]
      : [
          "block",
          h(
            "span",
            {},
            p.block(one.block),
            h("span", { class: "dim" }, `, index ${one.index} · `),
            p.time(one.time, { both: true }),
          ),
        ],
    [
      "signer",
      one.signer
        ? p.account(one.signer, { copy: true, full: true })
        : h("span", { class: "dim" }, "none (inherent)"),
    ],
    one.proxyFor ? ["proxy for", p.account(one.proxyFor, { copy: true, full: true })] : null,
    one.pending || one.signer === null ? null : ["fee", p.amount(one.fee)],
    one.tip === null ? null : ["tip", p.amount(one.tip)],
    one.nonce === null ? null : ["nonce", p.number(one.nonce)],
    eraText(one, best) ? ["valid", eraText(one, best)] : null,
    one.weight === undefined || one.weight === null
      ? null
      : [
          "weight",
          h("span", { class: "num", title: `${f.grouped(one.weight)} ns on the reference core` }, f.weight(one.weight)),
        ],
    ["length", h("span", { class: "num" }, f.bytes(one.length))],
  ]);
}

function view(one, visit) {
  return [
    p.heading(
      "Extrinsic",
      [f.words(one.pallet), h("span", { class: "dim" }, " · "), f.words(one.call)],
      one.pending ? p.badge("pending", "live", "pending") : outcome(one),
      one.pending
        ? null
        : one.finalized
          ? p.badge("finalized", "good", "final")
          : p.badge("pending", "live", "not final"),
    ),
    facts(one, visit.live.best?.number),
    one.pending ? null : failure(one.error),
    p.section("Arguments", null, record(one.arguments, one.pallet)),
    one.pending ? null : p.section("Events", f.count(one.events.length, "event"), eventList(one.events)),
  ].filter(Boolean);
}

export const extrinsic = {
  name: "extrinsic",
  needs: "Looking up an extrinsic",
  title: (one) => `${f.words(one.pallet)} ${f.words(one.call)}`,
  unknown: (id) => missing("Extrinsic", id),
  load: (visit, id) => visit.call("explorer_extrinsic", [id]),
  watch: (visit) => visit.onBlock(() => !visit.data?.finalized && visit.reload()),
  view,
};
