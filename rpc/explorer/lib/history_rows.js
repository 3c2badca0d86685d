// An account's history as the rows of a CSV file, one for each event.

import { jsonCell } from "./csv.js";
import * as format from "./format.js";
import { movementOf } from "./movements.js";

const HEADER = "time,block,extrinsic,call,result,event,from,to,amount,balance_change,fields".split(",");

function eventCells(account, event) {
  const { pallet, name, fields } = event;
  const kind = `${pallet}.${name}`;
  const moved = movementOf(account, event);
  if (!moved) return [kind, null, null, fields.amount ? BigInt(fields.amount) : null, null, jsonCell(fields)];
  return [kind, moved.from, moved.to, moved.amount, moved.change, jsonCell(fields)];
}

function itemRows(account, { time, block, extrinsic, events }) {
  const call = extrinsic
    ? [extrinsic.hash, `${extrinsic.pallet}.${extrinsic.call}`, extrinsic.ok ? "ok" : "failed"]
    : [null, null, null];
  const start = [time === null ? null : format.isoTime(time), Number(block), ...call];
  // A proxy pays the fee, so its call may have no event that names the account.
  if (!events.length) return [HEADER.map((_, column) => start[column])];
  return events.map((event) => [...start, ...eventCells(account, event)]);
}

/** The header and the rows, oldest first, of history items that come newest first. */
export const historyRows = (account, items) => [
  HEADER,
  ...items.toReversed().flatMap((item) => itemRows(account, item)),
];
