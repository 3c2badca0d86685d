// Signing in the browser: send tokens, vote, add to a bond, leave the market. Each call is dry-run, shown with its
// fee, and submitted after confirmation.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { clockOf, timeTo } from "../lib/clock.js";
import { nextLeaveCall, remainingLeaveSteps } from "../lib/leave_calls.js";
import { isOpen } from "../components/referendum.js";
import { NODE_URL } from "../lib/rpc.js";
import { dryRunCall, forgetKey, importKey, isLoopback, parseAmount, signerAddress, submitCall } from "../lib/signer.js";

/** What a vote counts by its conviction, from 0 on. */
const WEIGHTS = ["0.1×", "1×", "2×", "3×", "4×", "5×", "6×"];

async function load(context) {
  const address = signerAddress();
  const [account, standing, votes, status] = await Promise.all([
    address && context.call("explorer_account", [address]),
    address && context.call("workers_standing", [address]),
    context.call("governance_referenda", { limit: 100 }),
    context.call("governance_status", []),
  ]);
  return { account, leaving: standing?.leaving ?? [], open: votes.items.filter(isOpen), clock: clockOf(status) };
}

// --- fields

const field = (label, control) => h("label", { class: "field" }, h("span", {}, label), control);
const input = (name, props) => h("input", { name, required: true, autocomplete: "off", spellcheck: "false", ...props });
const amount = () => input("amount", { inputmode: "decimal", placeholder: "SOLV" });
const choice = (name, options, chosen = null) =>
  h(
    "select",
    { name },
    // Keys keep the selected option, and its value, when the list changes.
    options.map(([value, words]) =>
      h("option", { key: value, value, selected: String(value) === String(chosen) }, words),
    ),
  );

// --- the forms: their fields, their call, and its description

const transfer = {
  title: "Send tokens",
  fields: (_, to) => [field("To", input("to", { value: to, placeholder: "address" })), field("Amount", amount())],
  callOf: (values) => ["balances.transfer", { to: values.to.trim(), amount: parseAmount(values.amount) }],
  words: ({ to, amount: units }) => [ui.amount(units), " to ", ui.account(to)],
};

function lockText({ referendum: number, conviction }, { open, clock }) {
  const referendum = open.find((one) => String(one.number) === number);
  const blocks = Number(referendum.lockBlocks[conviction]);
  const longer = blocks
    ? `, and for ${format.durationInWords(blocks * clock.milliseconds)} more if your side wins`
    : "";
  return `locked until voting ends in ${timeTo(clock, referendum.end)}${longer}`;
}

const vote = {
  title: "Vote",
  fields: ({ open }, number) =>
    open.length > 0 && [
      field(
        "Referendum",
        choice(
          "referendum",
          open.map((referendum) => [
            referendum.number,
            `#${referendum.number}: ${format.sanitize(referendum.decision.summary, 60)}`,
          ]),
          number,
        ),
      ),
      field(
        "Vote",
        choice("aye", [
          ["yes", "yes"],
          ["no", "no"],
        ]),
      ),
      field("Amount", amount()),
      field(
        "Conviction",
        choice(
          "conviction",
          WEIGHTS.map((words, conviction) => [conviction, words]),
          1,
        ),
      ),
    ],
  none: "No open referenda.",
  callOf: ({ referendum, aye, conviction, amount: tokens }) => [
    "democracy.vote",
    { referendum, aye: aye === "yes", conviction, amount: parseAmount(tokens) },
  ],
  words: (args, data) => [
    args.aye ? "yes on " : "no on ",
    ui.referendum(args.referendum),
    " with ",
    ui.amount(args.amount),
    `, ${lockText(args, data)}`,
  ],
};

const bond = {
  title: "Add to a bond",
  fields: ({ account }, role) => [
    field(
      "Role",
      choice(
        "role",
        [["validator", "validator"], ...account.workers.map((worker) => [worker.role, worker.role])],
        role,
      ),
    ),
    field("Amount", amount()),
  ],
  notes: () => ["A worker posts its initial bond itself when it starts."],
  callOf: ({ role, amount: tokens }, { account }) => {
    const units = parseAmount(tokens);
    if (role !== "validator") return ["workers.bond_more", { role, amount: units }];
    return [account.validator ? "staking.bond_more" : "staking.bond", { amount: units }];
  },
  words: ({ role = "validator", amount: units }) => ["Bond ", ui.amount(units), " more as ", role],
};

const leave = {
  title: "Leave the market",
  fields: ({ account, leaving }, role) =>
    account.workers.length > 0 && [
      field(
        "Role",
        choice(
          "role",
          account.workers.map((worker) => [worker.role, worker.role]),
          role || account.workers.find((worker) => nextLeaveCall(worker, leaving))?.role,
        ),
      ),
    ],
  none: "This account is neither a solver nor a verifier.",
  notes: ({ account, leaving }) => account.workers.flatMap((worker) => remainingLeaveSteps(worker, leaving)),
  callOf: ({ role }, { account, leaving }) => {
    const next = nextLeaveCall(
      account.workers.find((worker) => worker.role === role),
      leaving,
    );
    if (!next) throw new Error("No step is possible yet. See the notes above.");
    return next.call;
  },
  words: ({ role, amount: units, capacity }) => {
    if (capacity === 0) return `Stop accepting tasks as a ${role}`;
    if (!units) return `Withdraw the ${role}'s unbonded funds`;
    return ["Unbond ", ui.amount(units), ` as a ${role}`];
  },
};

const FORMS = { transfer, vote, bond, leave };

// --- dry run and submission

/** By form, the status of its last submission. It outlasts the page, so that whoever returns sees the outcome. */
const submissions = new Map();
let openPage = null;

addEventListener("beforeunload", (event) => {
  if ([...submissions.values()].some((status) => status.isBusy)) event.preventDefault();
});

function showCheck(context, name, status) {
  context.state.checks = { ...context.state.checks, [name]: status };
  context.draw();
}

function showSubmission(name, status) {
  submissions.set(name, status);
  openPage?.draw();
}

const failed = (words) => ({ tone: "bad-text", words: () => words });
const valuesOf = (element) => Object.fromEntries(new FormData(element));

async function check(context, name, values) {
  const [form, data] = [FORMS[name], context.data];
  const running = { isBusy: true, words: () => "Dry run …" };
  submissions.delete(name);
  showCheck(context, name, running);
  let result;
  try {
    const [call, args] = form.callOf(values, data);
    const fee = await dryRunCall(context.rpc, call, args);
    const what = () => form.words(args, data);
    const words = () => [what(), ", for a fee of about ", ui.amount(fee), "."];
    result = { checked: { values, call, args, what }, words };
  } catch (error) {
    result = failed(error.message);
  }
  // An edit has cancelled the check if another status has taken its place.
  if (context.state.checks[name] === running) showCheck(context, name, result);
}

async function send(context, name, element, { values, call, args, what }) {
  // The page itself changes a form, as when a referendum ends.
  if (JSON.stringify(valuesOf(element)) !== JSON.stringify(values)) {
    showCheck(context, name, failed("The form has changed. Check it again."));
    return;
  }
  const show = (status) => showSubmission(name, { ...status, words: () => [what(), ". ", status.words()] });
  const showWaiting = (words) => show({ isBusy: true, words: () => words });
  const showUncertain = (error) =>
    showWaiting(`It may still be executed, so do not send it again. Retrying: ${error.message} …`);
  showWaiting("Waiting for a block …");
  showCheck(context, name, null);
  if (element.elements.amount) element.elements.amount.value = "";
  try {
    const { ok, error, block, hash } = await submitCall(context.rpc, call, args, showUncertain);
    const link = () => h("a", { href: ui.href("extrinsic", hash) }, `block ${format.grouped(block)}`);
    const failure = () => ["It failed in ", link(), `, and only the fee was paid: ${format.errorText(error)}`];
    show(ok ? { tone: "good-text", words: () => ["Included in ", link(), "."] } : { tone: "bad-text", words: failure });
  } catch (error) {
    show(failed(`It was not executed: ${error.message}`));
  }
  openPage?.reload();
}

function card(context, data, name, chosen) {
  const form = FORMS[name];
  const status = context.state.checks?.[name] ?? submissions.get(name) ?? {};
  const fields = form.fields(data, chosen);
  const submit = (event) => {
    event.preventDefault();
    check(context, name, valuesOf(event.target));
  };
  const edit = () => {
    if (!submissions.get(name)?.isBusy) submissions.delete(name);
    showCheck(context, name, null);
  };
  const click = (event) => send(context, name, event.target.form, status.checked);
  const confirm = status.checked ? h("button", { type: "button", class: "main", on: { click } }, "Send") : null;
  return h(
    "form",
    { class: "card", key: name, id: `send-${name}`, on: { submit, input: edit } },
    h("h3", {}, form.title),
    fields || h("p", { class: "dim" }, form.none),
    form.notes?.(data).map((note) => h("p", { class: "dim small" }, note)),
    fields ? h("p", { class: "form-actions" }, h("button", { disabled: status.isBusy }, "Check"), confirm) : null,
    h("p", { class: `form-status ${status.tone ?? ""}`, role: "status" }, status.words?.()),
  );
}

// --- the key

function keySection(context, { account }) {
  if (account) {
    const forget = () => {
      forgetKey();
      context.state.checks = {};
      for (const [name, status] of submissions) if (!status.isBusy) submissions.delete(name);
      context.reload();
    };
    return ui.section(
      "Signing as",
      h("button", { type: "button", on: { click: forget } }, "Forget the key"),
      ui.facts([
        ["account", ui.account(account.account, { copy: true, full: true })],
        ["free", ui.amount(account.free)],
      ]),
    );
  }
  const submit = async (event) => {
    event.preventDefault();
    const [form, secret] = [event.target, new FormData(event.target).get("secret")];
    try {
      await importKey(secret);
      form.reset();
      context.state.refusal = null;
      context.reload();
    } catch (error) {
      context.state.refusal = error.message;
      context.draw();
    }
  };
  return ui.section(
    "Your key",
    null,
    h(
      "form",
      { class: "key-form", id: "key", on: { submit } },
      field("Secret", input("secret", { type: "password", placeholder: "mnemonic, 0x… or //Alice" })),
      h("button", {}, "Use key"),
    ),
    h("p", { class: "form-status bad-text", role: "status" }, context.state.refusal ?? null),
    h(
      "p",
      { class: "dim small" },
      "The key stays in this page until you close or reload it. It is never sent anywhere.",
    ),
  );
}

// --- pages served by a remote node

const COMMANDS = [
  ["Send tokens", "solvent tx transfer 5 --to ADDRESS --from"],
  ["Vote", "solvent gov vote NUMBER yes 100 --from"],
  ["Add to a stake", "solvent validator bond 100 --from"],
  ["Leave the market", "solvent worker leave --from"],
];

const remoteNodeNotice = () =>
  ui.notice(
    "plain",
    "Signing is disabled because this page is served by another machine",
    h("p", {}, `The server of a page can read any key typed into it, and this page is served by ${location.hostname}.`),
    h("p", {}, "Sign on the machine that has your key, either in a local node's explorer or on the command line:"),
    ui.facts(
      COMMANDS.map(([what, command]) => [what, h("code", { class: "wrap" }, `${command} @KEYFILE --url ${NODE_URL}`)]),
    ),
  );

export const sendPage = {
  name: "send",
  title: () => "Send",
  notFound: () => remoteNodeNotice(),
  load,
  watch: (context) => {
    openPage = context;
    context.onBlock(() => signerAddress() && context.reload());
  },
  view: (data, context, parameter) => {
    const [name, ...chosen] = (parameter ?? "").split("/");
    const cards = () =>
      Object.keys(FORMS).map((formName) => card(context, data, formName, formName === name ? chosen.join("/") : null));
    return [
      ui.heading("Sign", "Send, vote, bond, leave"),
      ...(isLoopback() ? [keySection(context, data)] : [remoteNodeNotice()]),
      data.account ? h("div", { class: "cards send" }, cards()) : null,
    ].filter(Boolean);
  },
};
