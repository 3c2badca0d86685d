// The stages of a verifier's witness: committed, revealed, open to challenges, secret revealed, then upheld or refuted.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "./common.js";
import { progressTrack } from "./progress_track.js";

const PASSED = new Set(["sealed", "called", "passed", "replaced", "voided"]);

/** The last event of a kind about a verifier, in the proof's attempt. */
function eventFinder(entries, proof, verifier) {
  const own = (entries ?? []).filter((entry) => entry.attempt === proof.attempt && entry.fields?.verifier === verifier);
  return {
    all: (kind) => own.filter((entry) => entry.kind === kind),
    last: (kind) => own.findLast((entry) => entry.kind === kind),
  };
}

function finalStage(find, audit, challenges) {
  const [upheld, refuted] = [find.last("witness_stood"), find.last("witness_refuted")];
  if (refuted) return { name: "Refuted", state: "bad", note: ["slashed ", ui.amount(refuted.fields.slashed)] };
  if (upheld?.fields.winners.length)
    return {
      name: "Jackpot",
      state: "done",
      note: [ui.amount(upheld.fields.share), " for ", upheld.fields.winners.map((winner) => ui.account(winner))],
    };
  if (audit.proven) return { name: "Upheld", state: "done", note: "not refuted" };
  return { name: "Upheld", state: "todo", note: challenges ? "unless refuted" : null };
}

function secretNote(exposed, audit) {
  if (exposed) return exposed.fields.forced ? "forced error" : "true witness";
  return audit.proven ? "not needed" : null;
}

/** The stages of an audit's witness; null before its verdict, or if it failed the proof. */
function witnessStages(audit, proof, entries) {
  const find = eventFinder(entries, proof, audit.verifier);
  const verdict = find.last("verdict");
  if (!PASSED.has(audit.status) || !verdict || verdict.fields.failed.length) return null;
  const shown = find.last("witness_opened");
  const challenges = find.all("witness_committed").length;
  const exposed = find.last("witness_exposed");
  const isOpen = ["window", "revealing"].includes(proof.phase) && !audit.proven;
  return [
    { name: "Committed", state: "done", note: "one true, one false" },
    {
      name: "Witness revealed",
      state: shown ? "done" : "now",
      note: shown ? ui.hash(audit.witness) : "when the beacon is known",
    },
    {
      name: "Open to challenges",
      state: exposed || audit.proven ? "done" : shown && isOpen ? "now" : "todo",
      note: challenges
        ? format.count(challenges, "challenge")
        : isOpen
          ? ["until ", ui.deadline(proof.windowEnd)]
          : shown
            ? "no challenges"
            : null,
    },
    {
      name: "Secret revealed",
      state: exposed ? "done" : isOpen && proof.phase === "revealing" ? "now" : "todo",
      note: secretNote(exposed, audit),
    },
    finalStage(find, audit, challenges),
  ];
}

/** A progress track for each witness of a proof; null if there is none. */
export function witnessPanel(proof, entries) {
  const rows = proof.audits
    .map((audit) => ({ audit, line: witnessStages(audit, proof, entries) }))
    .filter((row) => row.line !== null);
  if (!rows.length) return null;
  return ui.section(
    "Witnesses",
    h("a", { href: "#/jackpots" }, "about witnesses"),
    rows.map(({ audit, line }) =>
      h(
        "div",
        { class: "witness", key: audit.verifier },
        h(
          "p",
          { class: "witness-who" },
          ui.account(audit.verifier),
          Number(audit.jackpot) ? h("span", { class: "dim" }, "jackpot ", ui.roundedAmount(audit.jackpot)) : null,
        ),
        progressTrack("The verifier's witness", line),
      ),
    ),
  );
}
