// The account page: balances, holds, roles and history.

import { h, p, f, callName, fold, times, unknown as missing } from "./page_kit.js";
import { feedOf } from "./feed.js";
import { eventList } from "./value.js";
import { nameOf } from "./known.js";
import { clockOf } from "./clock.js";
import { voterSection } from "./voter.js";

async function load(visit, id) {
  const account = await visit.call("explorer_account", [id]);
  if (account === null) return null;
  const feed = feedOf(
    visit,
    "history",
    (cursor) => visit.call("explorer_accountHistory", { account: id, limit: 20, cursor }),
    (one) => `${one.blockHash}${one.index}`,
  );
  const [voter, votes] = await Promise.all([visit.call("governance_voter", [id]), visit.call("governance_status", [])]);
  const history = (await visit.indexed("explorer_statistics", [])).indexed ? await feed.refresh() : null;
  return { account, history, voter, votes };
}

/** Why units are held, where the chain's own word says little. */
const REASONS = {
  task: "escrow",
  place: "storage fees for holders",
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

const GOVERNING = new Set(["governance", "proposal", "payment"]);

function holds(account) {
  const columns = [
    { head: "Reason", cell: (one) => REASONS[one.reason] ?? f.words(one.reason) },
    { head: "Amount", num: true, cell: (one) => p.amount(one.amount) },
    {
      head: "For",
      cell: (one) =>
        one.placement
          ? h("a", { href: p.href("placement", one.placement) }, "blob placement")
          : one.task
            ? ["task ", p.task(one.task)]
            : one.dispute !== null && one.dispute !== undefined
              ? ["dispute ", p.dispute(one.dispute)]
              : one.role
                ? p.role(one.role)
                : GOVERNING.has(one.reason)
                  ? h("a", { href: p.href("governance") }, "governance")
                  : "–",
    },
  ];
  return p.table("Holds", columns, account.holds, { empty: "No holds: the whole balance is free." });
}

export const workerFacts = (one, kind = "") =>
  p.facts(
    [
      [
        "price",
        one.price === null ? null : [p.number(one.price), h("span", { class: "unit" }, " units per gas")],
      ],
      ["bond", p.amount(one.bond)],
      ["locked", p.amount(one.locked)],
      ["completed", p.number(one.completed)],
      ["faults", p.number(one.faults)],
      ["slashed", p.amount(one.slashed)],
      ["earned", p.amount(one.earned)],
    ],
    kind,
  );

function parts(account) {
  if (!account.workers.length && !account.validator) return null;
  const { validator } = account;
  return p.section(
    "Roles",
    account.workers.length ? h("a", { href: p.href("worker", account.account) }, "work and earnings") : null,
    h(
      "div",
      { class: "cards" },
      account.workers.map((one) =>
        h("div", { class: "card", key: one.role }, h("h3", {}, f.words(one.role)), workerFacts(one)),
      ),
      validator
        ? h(
            "div",
            { class: "card", key: "validator" },
            h("h3", {}, "validator"),
            p.facts([
              ["stake", p.amount(validator.stake)],
              ["session key", p.hash(validator.sessionKey, { copy: "session key" })],
              ["active", validator.active ? "yes" : "no"],
              ...(validator.earnings ? earningsFacts(validator.earnings) : []),
            ]),
          )
        : null,
    ),
  );
}

const earningsFacts = (earnings) => [
  ["blocks authored", p.number(earnings.blocks)],
  ["task fees earned", p.amount(earnings.taskFees)],
  ["tx fees earned", p.amount(earnings.transactionFees)],
  ["due at session end", p.amount(earnings.pending)],
];

/** Names reports about trainings that follow one another alike: they are one item of a history. */
function nameReports() {
  let before = 0;
  return (one) => (one.extrinsic?.call === "heartbeat" ? String(before) : (before++, null));
}

const feesOf = (one) => [one, ...(one.folded ?? [])].reduce((sum, each) => sum + BigInt(each.extrinsic.fee ?? 0), 0n);

function historyItem(one) {
  const title = one.extrinsic ? callName(one.extrinsic) : h("span", { class: "call" }, "runtime hook");
  return h(
    "li",
    { class: "history", key: `${one.blockHash}-${one.index}` },
    h(
      "div",
      { class: "history-head" },
      h(
        "span",
        {
          class: `sign ${one.signed ? "out" : "in"}`,
          title: one.signed ? "signed by this account" : "involves this account",
        },
        one.signed ? "signed" : "involved",
      ),
      one.extrinsic ? h("a", { href: p.href("extrinsic", one.extrinsic.hash) }, title) : title,
      times(one),
      one.extrinsic && !one.extrinsic.ok ? p.badge("failed", "bad", "failed") : null,
      h("span", { class: "spacer" }),
      one.signed && one.extrinsic
        ? h("span", { class: "dim" }, "fee ", p.amount(feesOf(one)))
        : null,
      h("span", { class: "dim" }, "block ", p.block(one.block)),
      p.time(one.time),
    ),
    eventList(
      one.events.filter((event) => !(one.signed && event.name === "FeePaid")),
      "",
    ),
  );
}

function view({ account, history, voter, votes }, visit) {
  const total = BigInt(account.free) + BigInt(account.held);
  const name = nameOf(account.account);
  return [
    p.heading(
      "Account",
      name ?? f.shortAccount(account.account),
      account.exists ? null : p.badge("empty", "plain", "unused"),
      h("a", { href: p.href("send", "transfer", account.account) }, "send tokens"),
    ),
    p.figures([
      ["Free", p.amount(account.free, { rounding: "down" }), "transferable"],
      ["Held", p.amount(account.held), account.holds.length ? "see Holds below" : null],
      ["Total", p.amount(total)],
      ["Nonce", p.number(account.nonce)],
    ]),
    p.facts([
      ["address", p.account(account.account, { copy: true, full: true, link: false })],
      ["public key", p.hash(account.publicKey, { copy: "public key", full: true })],
    ]),
    account.exists
      ? null
      : p.notice(
          "plain",
          "This account has no balance",
          h("p", {}, "The address is valid. The first transfer to it creates the account."),
        ),
    parts(account),
    voterSection(voter, clockOf(votes)),
    account.holds.length || account.exists ? p.section("Holds", null, holds(account)) : null,
    p.section(
      "History",
      "newest first",
      history === null
        ? p.noIndex("History")
        : history.items.length
          ? [h("ol", { class: "histories" }, fold(history.items, nameReports()).map(historyItem)), history.button(visit)]
          : h("p", { class: "empty" }, "This account has no history."),
    ),
  ].filter(Boolean);
}

export const account = {
  name: "account",
  title: ({ account: one }) => `Account ${nameOf(one.account) ?? f.shortAccount(one.account)}`,
  unknown: (id) =>
    missing(
      "Account",
      id,
      "This is not a valid address. Addresses begin with 5 and have 47 or 48 letters and digits.",
    ),
  load,
  watch: (visit) =>
    visit.onBlock((summary) => (summary === null || summary.extrinsics > 0 || summary.events > 1) && visit.reload()),
  view,
};
