// Connects the form, the checker and the panels. A report is shown only until an input changes.

import { Checker } from "./checker.js";
import * as ui from "./explorer/components/common.js";
import { themeButton } from "./explorer/components/theme_button.js";
import { patch } from "./explorer/lib/dom.js";
import { Form } from "./form.js";
import * as panels from "./panels.js";

const output = document.getElementById("output");
const chartContext = { state: {}, draw };
const checker = new Checker(draw);
const form = new Form({ onChange: inputsChanged, onSubmit: start, onExample: replayExample });

function inputsChanged() {
  checker.forget();
  if (form.model.folder) checker.prepare();
}

async function start(withReplay) {
  checker.forget();
  const inputs = await form.read(withReplay);
  if (!inputs) return;
  const running = checker.run(inputs);
  output.focus();
  const report = await running;
  form.reveal(report.field);
  if (document.activeElement === document.body) output.focus({ preventScroll: true }); // Stop had it, and is gone
  if (output.getBoundingClientRect().top > innerHeight / 2) output.scrollIntoView();
  ui.announce(report.title);
}

async function replayExample() {
  if (await form.loadExample()) await start(true);
}

function replayAll() {
  form.selectAllSegments();
  return start(true);
}

function listPanels(check) {
  if (!check) return [panels.introduction()];
  const loss = panels.lossPanel(check, chartContext);
  if (!check.report) return [panels.progressPanel(check, checker.stage, () => checker.stop()), loss];
  return [panels.verdictPanel(check, replayAll), panels.browserNotice(check), loss, panels.commandPanel(check)];
}

function draw() {
  form.lock(checker.isRunning);
  patch(output, listPanels(checker.check).filter(Boolean));
  patch(document.getElementById("tools"), [themeButton(draw)]);
  document.getElementById("version").textContent = checker.version && `, release ${checker.version}`;
}

addEventListener("beforeunload", (event) => {
  if (checker.isRunning) event.preventDefault(); // the browser asks before it discards a replay
});
document.getElementById("unstarted").remove();
document.getElementById("workbench").hidden = false;
draw();
