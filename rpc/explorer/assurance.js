// How sure a task's submitter can be of the model, and how to get its certificate.

import { h, p, f } from "./page_kit.js";

const PARTS = 1e9;

/** A probability of detection, rounded down: 99.96 % is not certainty. */
const chance = (parts) => f.percent(Math.floor((1000 * Number(parts)) / PARTS), 1000);

export function assurancePanel({ assurance }) {
  if (!assurance) return null;
  const isFull = assurance.level === "full";
  return p.section(
    "Assurance",
    isFull ? "every segment is replayed" : "sampled audits",
    p.facts(
      [
        ["detection", h("span", { class: "num" }, chance(assurance.detection))],
        ["solver's stake", p.amount(assurance.loss)],
      ],
      "columns",
    ),
    h("p", { class: "dim" }, f.clean(assurance.text, 600)),
  );
}

/** A command to copy. Its lines break between words, not after an option's hyphens. */
function command(text, what) {
  const words = text.split(" ").map((word, place) => [place ? " " : "", h("span", {}, word)]);
  return h("p", { class: "command" }, h("code", { class: "mono" }, words), p.copyButton(text, what));
}

export function certificatePanel(task) {
  if (task.status !== "settled") return null;
  return p.section(
    "Certificate",
    "ties the weights to this task",
    h("p", {}, `Download the model with its certificate and a model card${task.readers ? " (add --suri of a reader)" : ""}:`),
    command(`solvent task result ${task.task} --folder model --url ${location.origin}`, "download command"),
    h("p", {}, "Anybody can then check the folder offline, with a genesis hash from a source that they trust:"),
    command("solvent verify model --genesis HASH", "verification command"),
  );
}
