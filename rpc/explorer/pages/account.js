// The account page: balances, holds, roles and history.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as ui from "../components/common.js";
import { notFound } from "../components/tables.js";
import { addressNotice } from "../components/address_notice.js";
import { History } from "../components/history.js";
import { nameOf } from "../lib/known_accounts.js";
import { clockOf } from "../lib/clock.js";
import { voterSection } from "../components/voter.js";
import { lastSeen, presenceBadge } from "../components/presence.js";
import * as coverage from "../components/coverage.js";

async function load(context, id) {
  const account = await context.call("explorer_account", [id]);
  if (account === null) return null;
  const [voter, votes] = await Promise.all([
    context.call("governance_voter", [id]),
    context.call("governance_status", []),
  ]);
  context.state.history ??= new History(context, account.account);
  const history = (await context.callIndexed("explorer_statistics", [])).indexed
    ? await context.state.history.refresh()
    : null;
  return { account, history, voter, votes };
}

/** Labels for the reasons of holds. */
const REASONS = {
  task: "escrow",
  place: "storage fees",
  chunk: "bond of a chunk challenge",
  commit: "bond of a challenge commitment",
  dispute: "bond of a challenge",
  witness: "bond of a witness challenge",
  stake: "validator stake",
  governance: "votes and candidacies",
  rewards: "validator rewards for this session",
  proposal: "proposal deposit",
  payment: "bond of a treasury request",
};

const GOVERNANCE_REASONS = new Set(["governance", "proposal", "payment"]);

function holdTable(account) {
  const columns = [
    { head: "Reason", cell: (hold) => REASONS[hold.reason] ?? format.words(hold.reason) },
    { head: "Amount", num: true, cell: (hold) => ui.amount(hold.amount) },
    {
      head: "For",
      cell: (hold) =>
        hold.placement
          ? h("a", { href: ui.href("placement", hold.placement) }, "blob placement")
          : hold.task
            ? ["task ", ui.task(hold.task)]
            : hold.dispute !== null && hold.dispute !== undefined
              ? ["dispute ", ui.dispute(hold.dispute)]
              : hold.role
                ? ui.role(hold.role)
                : GOVERNANCE_REASONS.has(hold.reason)
                  ? h("a", { href: ui.href("governance") }, "governance")
                  : "–",
    },
  ];
  return ui.table("Holds", columns, account.holds, { empty: "No holds: the whole balance is free." });
}

/** What a worker or holder has earned in its role; the account's total if the index cannot tell roles apart. */
export function roleEarnings({ earned, earnedInRole, indexedFrom }) {
  const amount = ui.roundedAmount(earnedInRole ?? earned);
  const isTotal = earned !== null && earnedInRole === null;
  return coverage.withSince([amount, isTotal ? h("span", { class: "dim" }, " in all roles") : null], indexedFrom);
}

export const workerFacts = (worker, kind = "") =>
  ui.facts(
    [
      [
        "price",
        worker.price === null ? null : [ui.number(worker.price), h("span", { class: "unit" }, " nano-SOLV per gas")],
      ],
      ["status", presenceBadge(worker)],
      worker.lastSeen ? ["last seen", lastSeen(worker)] : null,
      ["bond", ui.amount(worker.bond)],
      ["locked", ui.amount(worker.locked)],
      ["completed", ui.number(worker.completed)],
      ["faults", ui.number(worker.faults)],
      ["slashed", ui.roundedAmount(worker.slashed)],
      ["earned", roleEarnings(worker)],
    ],
    kind,
  );

function rolesPanel(account) {
  if (!account.workers.length && !account.validator) return null;
  const { validator } = account;
  return ui.section(
    "Roles",
    account.workers.length ? h("a", { href: ui.href("worker", account.account) }, "work and earnings") : null,
    h(
      "div",
      { class: "cards" },
      account.workers.map((worker) =>
        h("div", { class: "card", key: worker.role }, h("h3", {}, format.words(worker.role)), workerFacts(worker)),
      ),
      validator
        ? h(
            "div",
            { class: "card", key: "validator" },
            h("h3", {}, "validator"),
            ui.facts([
              ["stake", ui.amount(validator.stake)],
              ["session key", ui.hash(validator.sessionKey, { copy: "session key" })],
              ["active", validator.active ? "yes" : "no"],
              validator.absent ? ["absent", "skipped in elections"] : null,
              validator.lastSeen ? ["last seen", lastSeen(validator)] : null,
              ...(validator.earnings ? earningsFacts(validator.earnings) : []),
            ]),
          )
        : null,
    ),
  );
}

const earningsFacts = (earnings) => [
  ["blocks authored", ui.number(earnings.blocks)],
  ["task fees earned", ui.roundedAmount(earnings.taskFees)],
  ["tx fees earned", ui.roundedAmount(earnings.transactionFees)],
  ["due at session end", ui.roundedAmount(earnings.pending)],
];

function view({ account, history, voter, votes }) {
  const total = BigInt(account.free) + BigInt(account.held);
  const name = nameOf(account.account);
  return [
    ui.heading(
      "Account",
      name ?? format.shortAccount(account.account),
      account.exists ? null : ui.badge("empty", "plain", "unused"),
      h("a", { href: ui.href("send", "transfer", account.account) }, "send tokens"),
    ),
    ui.metrics([
      ["Free", ui.amount(account.free), "transferable"],
      ["Held", ui.amount(account.held), account.holds.length ? "see Holds below" : null],
      ["Total", ui.amount(total)],
      ["Nonce", ui.number(account.nonce)],
    ]),
    ui.facts([
      ["address", ui.account(account.account, { copy: true, full: true, link: false })],
      ["public key", ui.hash(account.publicKey, { copy: "public key", full: true })],
    ]),
    account.exists
      ? null
      : ui.notice(
          "plain",
          "This account has no balance",
          h("p", {}, "The address is valid. The first transfer to it creates the account."),
        ),
    rolesPanel(account),
    voterSection(voter, clockOf(votes)),
    account.holds.length || account.exists ? ui.section("Holds", null, holdTable(account)) : null,
    history === null ? ui.section("History", null, ui.noIndex("History")) : history.view(),
  ].filter(Boolean);
}

function accountNotFound(id) {
  const notice = addressNotice(id);
  if (notice) return [ui.heading("Account", "No such account"), notice];
  return notFound("Account", id, "This is not a valid address. Addresses begin with 5 and have 48 letters and digits.");
}

export const accountPage = {
  name: "account",
  title: ({ account: details }) => `Account ${nameOf(details.account) ?? format.shortAccount(details.account)}`,
  notFound: accountNotFound,
  load,
  watch: (context) =>
    context.onBlock(
      (summary) => (summary === null || summary.extrinsics > 0 || summary.events > 1) && context.reload(),
    ),
  view,
};
