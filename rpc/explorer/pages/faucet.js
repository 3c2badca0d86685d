// For newcomers to a test network: the faucet, and the page that a join URL opens.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { NODE_URL } from "../lib/rpc.js";

const POLL_MS = 1000;
const POLLS = 120;

function showStatus(context, next) {
  context.state.step = next;
  context.draw();
}

const balanceOf = async (context, account) => BigInt((await context.call("explorer_account", [account])).free);

async function request(context, account) {
  showStatus(context, { isBusy: true, words: "Asking the faucet …" });
  try {
    const before = await balanceOf(context, account);
    const hash = await context.call("faucet_request", [account]);
    showStatus(context, { isBusy: true, words: "Sent. Waiting for a block …" });
    for (let poll = 0; poll < POLLS && !context.isEnded; poll += 1) {
      const now = await balanceOf(context, account);
      if (now > before) {
        const link = h("a", { href: ui.href("extrinsic", hash) }, "The transfer");
        showStatus(context, {
          tone: "good-text",
          words: [link, " arrived. ", ui.account(account), " has ", ui.amount(now), "."],
        });
        return context.reload();
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
    showStatus(context, { tone: "bad-text", words: ["The transfer ", ui.extrinsic(hash), " has not arrived yet."] });
  } catch (error) {
    showStatus(context, { tone: "bad-text", words: error.message });
  }
}

function form(context, account) {
  const step = context.state.step ?? {};
  const submit = (event) => {
    event.preventDefault();
    request(context, new FormData(event.target).get("account").trim());
  };
  const props = { name: "account", value: account, required: true, autocomplete: "off", spellcheck: "false" };
  return ui.section(
    "Get test tokens",
    null,
    h(
      "form",
      { class: "key-form", id: "faucet", on: { submit } },
      h("label", { class: "field" }, h("span", {}, "Your address"), h("input", { ...props, placeholder: "5…" })),
      h("button", { class: "main", disabled: step.isBusy }, "Request"),
    ),
    h("p", { class: `form-status wrap ${step.tone ?? ""}`, role: "status" }, step.words),
    h(
      "p",
      { class: "form-status dim small" },
      "To create an account, run ",
      h("code", {}, "solvent key generate"),
      ".",
    ),
  );
}

const limits = (faucet) =>
  ui.section(
    "Limits",
    null,
    ui.facts([
      ["one grant", ui.amount(faucet.amount)],
      ["per account", `1 grant in ${format.grouped(faucet.periodSeconds / 3600)} hours`],
      [
        "per IP address",
        `${format.grouped(faucet.perAddress)} in ${format.grouped(faucet.periodSeconds / 3600)} hours`,
      ],
      ["paid by", ui.account(faucet.account)],
      ["left", ui.amount(faucet.balance)],
    ]),
  );

const noFaucetNotice = (url) =>
  ui.notice(
    "plain",
    "This node has no faucet",
    /^https?:\/\//.test(url ?? "")
      ? h(
          "p",
          {},
          "Ask ",
          h("a", { href: `${url}/#/faucet`, rel: "noreferrer" }, "the node that it joined through"),
          ".",
        )
      : h("p", {}, "Only test networks have one. Ask a holder of SOLV for a transfer."),
  );

export const faucetPage = {
  name: "faucet",
  title: () => "Faucet",
  load: (context) => context.call("faucet_status"),
  view: (status, context, account) => [
    ui.heading("Test network", "Faucet"),
    ...(status.faucet ? [form(context, account), limits(status.faucet)] : [noFaucetNotice(status.url)]),
  ],
};

const command = (text) => [h("code", { class: "wrap" }, text), ui.copyButton(text, "command")];

export const joinPage = {
  name: "join",
  title: () => "Join",
  load: async (context) => ({ genesis: await context.call("chain_getBlockHash", [0]) }),
  view: ({ genesis }, context, expected) => {
    const url = `${NODE_URL}/#/join/${genesis}`;
    const commands = [
      ["with Solvent installed", command(`solvent node --join ${url}`)],
      [
        "with Docker, in a clone of Solvent's repository",
        command(`SOLVENT_JOIN=${url} docker compose -f docker-compose.join.yml up`),
      ],
    ];
    return [
      ui.heading("Network", "Join this network"),
      expected.toLowerCase() === genesis
        ? ui.section("Run a full node", null, ui.facts(commands))
        : ui.notice(
            "error",
            "This node is on another network",
            h("p", {}, "Ask the founder for the current join URL."),
          ),
    ];
  },
};
