// The stages of a verifier's witness: committed, revealed, open to challenges, secret revealed, then upheld or refuted.

import { h } from "../lib/dom.js";
import * as f from "../lib/format.js";
import * as p from "./common.js";
import { track } from "./progress_track.js";

const PASSED = new Set(["sealed", "called", "passed", "replaced", "voided"]);

/** The last event of a kind about a verifier, in the proof's attempt. */
function finder(entries, proof, verifier) {
  const own = (entries ?? []).filter((one) => one.attempt === proof.attempt && one.fields?.verifier === verifier);
  return {
    all: (kind) => own.filter((one) => one.kind === kind),
    last: (kind) => own.findLast((one) => one.kind === kind),
  };
}

function ending(find, audit, bets) {
  const [stood, refuted] = [find.last("witness_stood"), find.last("witness_refuted")];
  if (refuted)
    return { name: "Refuted", state: "bad", note: ["slashed ", p.amount(refuted.fields.slashed)] };
  if (stood?.fields.winners.length)
    return {
      name: "Jackpot",
      state: "done",
      note: [p.amount(stood.fields.share), " for ", stood.fields.winners.map((one) => p.account(one))],
    };
  if (audit.proven) return { name: "Upheld", state: "done", note: "not refuted" };
  return { name: "Upheld", state: "todo", note: bets ? "unless refuted" : null };
}

function secretNote(exposed, audit) {
  if (exposed) return exposed.fields.forced ? "forced error" : "true witness";
  return audit.proven ? "not needed" : null;
}

/** One audit's stations, or null before its verdict and where it found the proof false. */
function stations(audit, proof, entries) {
  const find = finder(entries, proof, audit.verifier);
  const verdict = find.last("verdict");
  if (!PASSED.has(audit.status) || !verdict || verdict.fields.failed.length) return null;
  const shown = find.last("witness_opened");
  const bets = find.all("witness_committed").length;
  const exposed = find.last("witness_exposed");
  const isOpen = ["window", "revealing"].includes(proof.phase) && !audit.proven;
  return [
    { name: "Committed", state: "done", note: "one true, one false" },
    {
      name: "Witness revealed",
      state: shown ? "done" : "now",
      note: shown ? p.hash(audit.witness) : "when the beacon is known",
    },
    {
      name: "Open to challenges",
      state: exposed || audit.proven ? "done" : shown && isOpen ? "now" : "todo",
      note: bets ? f.count(bets, "challenge") : isOpen ? ["until ", p.until(proof.windowEnd)] : shown ? "no challenges" : null,
    },
    {
      name: "Secret revealed",
      state: exposed ? "done" : isOpen && proof.phase === "revealing" ? "now" : "todo",
      note: secretNote(exposed, audit),
    },
    ending(find, audit, bets),
  ];
}

/** The witnesses of a proof's audits, each as a line with its stations; null while there is none. */
export function witnessPanel(proof, entries) {
  const rows = proof.audits
    .map((audit) => ({ audit, line: stations(audit, proof, entries) }))
    .filter((one) => one.line !== null);
  if (!rows.length) return null;
  return p.section(
    "Witnesses",
    h("a", { href: "#/jackpots" }, "about witnesses"),
    rows.map(({ audit, line }) =>
      h(
        "div",
        { class: "witness", key: audit.verifier },
        h(
          "p",
          { class: "witness-who" },
          p.account(audit.verifier),
          Number(audit.jackpot)
            ? h("span", { class: "dim" }, "jackpot ", p.rounded(audit.jackpot))
            : null,
        ),
        track("The verifier's witness", line),
      ),
    ),
  );
}
