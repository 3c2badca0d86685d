// What stands beside the form: an introduction, a check's progress, or its report.

import { commandWith, sameCommand } from "./commands.js";
import * as ui from "./explorer/components/common.js";
import { lossChart } from "./explorer/components/loss_chart.js";
import { h } from "./explorer/lib/dom.js";
import * as format from "./explorer/lib/format.js";
import { folderName, folderSize } from "./folder_field.js";

const RING = "M8 1.3a6.7 6.7 0 1 0 0 13.4A6.7 6.7 0 0 0 8 1.3z";
const ICONS = {
  verified: "M5 8.3l2 2 4-4.4",
  failed: "M5.7 5.7l4.6 4.6M10.3 5.7l-4.6 4.6",
  unconfirmed: "M8 4.7v4M8 11.2v.1",
  unchecked: "M5.2 8h5.6",
  stopped: "M6 6h4v4H6z",
};
const TONES = { checked: "good", chain: "good", workers: "live", publisher: "plain", false: "bad" };
const NOT_SHOWN =
  "This does not show that the model is good or safe, or that it was trained on what its publisher says.";
const UNSEEN_FILES =
  "This verdict does not cover symbolic links, or hidden files and empty folders that your browser left out. The command checks those too.";

const note = (...text) => h("p", { class: "dim small" }, text);
const button = (id, text, click) => h("button", { type: "button", id, on: { click } }, text);

/** A sentence of the verifier, which puts backticks around a stranger's text. */
const sentence = (text) =>
  format
    .sanitize(text, Infinity)
    .split(/`([^`]+)`/)
    .map((part, index) => (index % 2 ? h("code", { class: "mono quoted" }, part) : part));

function sentences(id, title, texts = []) {
  const items = texts.map((text) => h("li", {}, sentence(text)));
  return items.length ? h("div", { class: "sentences", id }, h("h3", {}, title), h("ul", {}, items)) : null;
}

const disclosure = (title, ...body) => h("details", { class: "disclosure" }, h("summary", {}, title), body);

export const introduction = () =>
  ui.section(
    "What this page checks",
    null,
    ui.facts([
      [
        "Replay",
        "That the folder's program, on its stated inputs, gives its files. Your browser trains the model again, and compares every bit. The folder must include its rows.",
      ],
      ["Chain", "Only if you enter a genesis hash: that a task settled with these weights on that chain."],
      [
        "Left open",
        "That the training is the one that its publisher describes, or that the model is good. The command line can compare it with a script.",
      ],
    ]),
  );

export function progressPanel({ inputs, progress, work }, engineStage, onStop) {
  const { text, done, total } = progress ?? { text: engineStage };
  const percent = total ? Math.floor((100 * done) / total) : null;
  const bar = h("span", total ? { style: { width: `${percent}%` } } : { class: "sweep" });
  return ui.section(
    "Checking",
    folderName(inputs.model),
    h("div", { class: "with-action" }, h("p", { class: "stage", id: "stage" }, text), button("stop", "Stop", onStop)),
    h("div", { class: "meter wide", role: "progressbar", "aria-labelledby": "stage", "aria-valuenow": percent }, bar),
    work && note(`${work}.`),
  );
}

export function lossPanel({ losses }, chartContext) {
  if (!losses.length) return null;
  const { step, steps, loss } = losses.at(-1);
  return ui.section(
    "Training loss, recomputed here",
    h("span", { class: "num" }, `${format.float(loss)} at step ${format.grouped(step)}`),
    lossChart([{ name: "loss", style: "series-0", points: losses }], steps, chartContext),
    note("The publisher's program defines this loss. Steps are in the order of the replay."),
  );
}

const claimRow = ({ subject, standing, label, how }) =>
  h(
    "div",
    { class: "claim", "data-standing": standing },
    h("dt", {}, subject),
    h("dd", {}, ui.badge(standing, TONES[standing], label)),
    h("dd", {}, sentence(how)),
  );

const suggestsReplay = (report) => report.further?.[0] === "--replay" && report.field !== "base";
const namesOtherOptions = ({ reason, unconfirmed = [] }) =>
  [reason, ...unconfirmed].some((text) => /--(task|data|url|checkpoint)\b/.test(text));

function folderLine(model) {
  const time = model.listedAt && ` · as it was at ${model.listedAt.toLocaleTimeString()}`;
  return h("p", { class: "small" }, folderName(model), ` · ${folderSize(model)}`, time);
}

export function verdictPanel({ inputs, report, cannotReplay }, onReplay) {
  const isVerified = report.verdict === "verified";
  const unseen = !inputs.model.isExample && h("p", { id: "unseen" }, UNSEEN_FILES);
  const header = h(
    "header",
    {},
    ui.icon(RING + ICONS[report.verdict], 24),
    h("h2", {}, report.title),
    report.reason && h("p", { id: "reason" }, sentence(report.reason)),
    report.advice && h("p", { id: "advice" }, sentence(report.advice)),
    isVerified && h("p", { id: "not-shown" }, NOT_SHOWN),
    isVerified && unseen,
    folderLine(inputs.model),
  );
  const details = [
    sentences("established", "Established", report.established),
    sentences("assumed", "Assumed", report.assumed),
  ];
  const offer = h(
    "div",
    { class: "with-action divided" },
    h("p", {}, "This folder includes rows, so you can repeat the computation yourself."),
    button("replay-all", "Replay all", onReplay),
  );
  return h(
    "section",
    { class: "panel verdict", id: "verdict", key: "verdict", "data-verdict": report.verdict },
    header,
    sentences("unconfirmed", "Reasons", report.unconfirmed),
    namesOtherOptions(report) && note("Options that this page lacks, such as --task and --url, need the command line."),
    report.claims?.length > 0 && h("dl", {}, report.claims.map(claimRow)),
    report.caveat && note(report.caveat),
    sentences("warnings", "Warnings", report.warnings),
    report.verdict === "unconfirmed" && unseen,
    details.some(Boolean) && disclosure("What is established, and what is assumed", details),
    report.detail && disclosure("Details", h("p", { class: "mono long" }, format.sanitize(report.detail, 8000))),
    suggestsReplay(report) && !cannotReplay && offer,
  );
}

export function browserNotice({ inputs, report, cannotReplay }) {
  if (!cannotReplay || !(inputs.replay || suggestsReplay(report))) return null;
  return ui.notice(
    "",
    "This browser cannot replay",
    h("p", {}, sentence(cannotReplay.message), " Use another browser or machine, or the command line."),
  );
}

export function commandPanel({ inputs, report, cannotReplay }) {
  if (inputs.model.isExample) return null; // the example is not on the reader's disk
  const hasFurther = report.further?.length > 0 && Boolean(cannotReplay || !suggestsReplay(report));
  const base = report.field === "base" ? null : inputs.base; // the report then names a better one
  return ui.section(
    "On the command line",
    null,
    h("p", {}, "The same check, with all your memory and cores:"),
    ui.command(sameCommand(inputs), "the command"),
    note(
      sentence(
        'To install it, run `pip install ".[replay]"` in a clone of Solvent. Do not install that name from an index.',
      ),
    ),
    hasFurther && [
      h("p", {}, "To check more:"),
      ui.command(commandWith({ ...inputs, base }, report.further), "the command that checks more"),
      report.hint && note(report.hint),
    ],
  );
}
