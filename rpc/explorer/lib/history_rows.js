// An account's history as the rows of a CSV file, one for each event.

import { jsonCell } from "./csv.js";
import * as f from "./format.js";

const HEADER = "time,block,extrinsic,call,result,event,from,to,amount,balance_change,fields".split(",");

/**
 * Events that change an account's total balance -> the fields with who pays, who receives, and how much. Other events,
 * such as `tasks.Paid`, only explain one of these.
 */
const MOVEMENTS = {
  "balances.Transferred": { from: "source", to: "to", amount: "amount" },
  "balances.HeldMoved": { from: "account", to: "to", amount: "amount" },
  "balances.Burned": { from: "account", amount: "amount" },
  "balances.DustBurned": { from: "account", amount: "amount" },
  "balances.AccountRemoved": { from: "account", amount: "dust" },
  "transaction_payment.FeePaid": { from: "payer", amount: "fee" },
};

function eventCells(account, { pallet, name, fields }) {
  const kind = `${pallet}.${name}`;
  const movement = MOVEMENTS[kind];
  if (!movement) return [kind, null, null, fields.amount ? BigInt(fields.amount) : null, null, jsonCell(fields)];
  const from = fields[movement.from];
  const to = fields[movement.to];
  const amount = BigInt(fields[movement.amount]);
  let change = 0n;
  if (to === account) change += amount;
  if (from === account) change -= amount;
  return [kind, from, to, amount, change, jsonCell(fields)];
}

function itemRows(account, { time, block, extrinsic, events }) {
  const call = extrinsic
    ? [extrinsic.hash, `${extrinsic.pallet}.${extrinsic.call}`, extrinsic.ok ? "ok" : "failed"]
    : [null, null, null];
  const start = [time === null ? null : f.isoTime(time), Number(block), ...call];
  // A proxy pays the fee, so its call may have no event that names the account.
  if (!events.length) return [HEADER.map((_, column) => start[column])];
  return events.map((event) => [...start, ...eventCells(account, event)]);
}

/** The header and the rows, oldest first, of history items that come newest first. */
export const historyRows = (account, items) => [
  HEADER,
  ...items.toReversed().flatMap((item) => itemRows(account, item)),
];
