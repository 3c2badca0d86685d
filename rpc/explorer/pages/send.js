// Signing in the browser: send tokens, vote, add to a bond, leave the market. Each call is dry-run, shown with its
// fee, and submitted after confirmation.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { nextLeaveCall, remainingLeaveSteps } from "../lib/leave_calls.js";
import { isOpen } from "../components/referendum.js";
import { NODE_URL } from "../lib/rpc.js";
import { forgetKey, isLoopback, signAndDryRun, signerAddress, importKey, parseAmount } from "../lib/signer.js";

/** What a vote counts by its conviction, from 0 on. */
const WEIGHTS = ["0.1× (no lock)", "1×", "2×", "3×", "4×", "5×", "6×"];

async function load(context) {
  const address = signerAddress();
  const [account, standing, votes] = await Promise.all([
    address && context.call("explorer_account", [address]),
    address && context.call("workers_standing", [address]),
    context.call("governance_referenda", { limit: 100 }),
  ]);
  return { account, leaving: standing?.leaving ?? [], open: votes.items.filter(isOpen) };
}

// --- fields

const field = (label, control) => h("label", { class: "field" }, h("span", {}, label), control);
const input = (name, props) => h("input", { name, required: true, autocomplete: "off", spellcheck: "false", ...props });
const amount = () => input("amount", { inputmode: "decimal", placeholder: "SOLV" });
const choice = (name, options, chosen = null) =>
  h(
    "select",
    { name },
    options.map(([value, words]) => h("option", { value, selected: String(value) === String(chosen) }, words)),
  );

// --- the forms: their fields, their call, and its description

const transfer = {
  title: "Send tokens",
  fields: (_, to) => [field("To", input("to", { value: to, placeholder: "address" })), field("Amount", amount())],
  callOf: (values) => ["balances.transfer", { to: values.to.trim(), amount: parseAmount(values.amount) }],
  words: ({ to, amount: units }) => [ui.amount(units), " to ", ui.account(to)],
};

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
  words: (args) => [args.aye ? "yes" : "no", " on ", ui.referendum(args.referendum), " with ", ui.amount(args.amount)],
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

function showStatus(context, name, next) {
  context.state.steps = { ...context.state.steps, [name]: next };
  context.draw();
}

const failed = (error) => ({ tone: "bad-text", words: error.message });

async function dryRun(context, name, values) {
  const form = FORMS[name];
  showStatus(context, name, { isBusy: true, words: "Dry run …" });
  try {
    const [call, args] = form.callOf(values, context.data);
    const { signed, fee } = await signAndDryRun(context.rpc, call, args);
    showStatus(context, name, { signed, words: [form.words(args), ", for a fee of ", ui.amount(fee), "."] });
  } catch (error) {
    showStatus(context, name, failed(error));
  }
}

async function send(context, name, signed) {
  showStatus(context, name, { isBusy: true, words: "Sent. Waiting for a block …" });
  try {
    await context.rpc.handIn(signed);
    const { ok, error, block } = await context.rpc.wait(signed);
    const link = h("a", { href: ui.href("extrinsic", signed.hash) }, `block ${format.grouped(block)}`);
    showStatus(context, name, ok ? { tone: "good-text", words: ["Included in ", link, "."] } : failed(error));
    context.reload();
  } catch (error) {
    showStatus(context, name, failed(error));
  }
}

function card(context, data, name, chosen) {
  const form = FORMS[name];
  const status = context.state.steps?.[name] ?? {};
  const fields = form.fields(data, chosen);
  const submit = (event) => {
    event.preventDefault();
    dryRun(context, name, Object.fromEntries(new FormData(event.target)));
  };
  const confirm = status.signed
    ? h("button", { type: "button", class: "main", on: { click: () => send(context, name, status.signed) } }, "Send")
    : null;
  return h(
    "form",
    {
      class: "card",
      key: name,
      id: `send-${name}`,
      on: { submit, input: () => status.signed && showStatus(context, name, {}) },
    },
    h("h3", {}, form.title),
    fields || h("p", { class: "dim" }, form.none),
    form.notes?.(data).map((note) => h("p", { class: "dim small" }, note)),
    fields ? h("p", { class: "form-actions" }, h("button", { disabled: status.isBusy }, "Check"), confirm) : null,
    h("p", { class: `form-status ${status.tone ?? ""}`, role: "status" }, status.words),
  );
}

// --- the key

function keySection(context, { account }) {
  if (account) {
    const forget = () => {
      forgetKey();
      context.state.steps = {};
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
