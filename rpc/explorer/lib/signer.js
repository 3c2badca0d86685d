// The account that this page signs with. Its key is only in the browser's Web Crypto, and only while the page is
// open. The server of a page can read what is typed into it, so keys are accepted only on pages from a loopback address.

import { pause } from "../client/connection.js";
import { Account, Expired } from "../client/index.js";
import { errorText } from "./format.js";

const RATE_LIMITED = -32999;
const UNAVAILABLE = -32002;
const RETRY_MS = 500;

/** Whether the page's host name is a loopback address. */
export const isLoopback = (host = location.hostname) => /^(localhost|127(\.\d+){3}|\[::1\])$/.test(host);

let account = null;

export const signerAddress = () => account?.address ?? null;

/** Sign with the account of a secret from now on. */
export async function importKey(secret) {
  if (!isLoopback()) throw new Error("Keys are accepted only on a page served by your own machine.");
  account = await Account.from(secret);
}

export function forgetKey() {
  account = null;
}

/** Parse an amount in SOLV into units. Throws an `Error` with a message for the user. */
export function parseAmount(text) {
  const [, whole, part = ""] = /^(\d{1,9})(?:\.(\d{1,9}))?$/.exec(text.trim()) ?? [];
  if (whole === undefined) throw new Error("Enter an amount in SOLV with at most 9 decimals, such as 1.5.");
  return BigInt(whole) * 1_000_000_000n + BigInt(part.padEnd(9, "0"));
}

/** Dry-run a call, so that a failing one is not submitted. Returns its fee. */
export async function dryRunCall(rpc, name, args) {
  const signed = await rpc.sign(account, name, args);
  let dryRun;
  try {
    dryRun = await rpc.call("author_tryExtrinsic", [signed.raw]);
  } catch (error) {
    if (error.data?.code === "unaffordable")
      throw new Error(`The balance does not cover the fee. Send tokens to ${account.address}.`);
    // Dry runs are rate-limited, and unavailable before the first block.
    if (![RATE_LIMITED, UNAVAILABLE].includes(error.code)) throw error;
    return rpc.estimateFee(account.address, name, args);
  }
  if (!dryRun.ok) throw new Error(`The dry run failed: ${errorText(dryRun.error)}`);
  return dryRun.fee;
}

/**
 * Sign a call with the account's next nonce, submit it, and return its outcome with its `hash`. Once the node may have
 * the extrinsic, only its expiry throws: any other error goes to `onUncertain(error)`, and the wait goes on.
 */
export async function submitCall(rpc, name, args, onUncertain) {
  const signed = await rpc.submit(account, name, args).catch((error) => {
    if (!error.signed) throw error;
    return error.signed;
  });
  for (;;) {
    try {
      return { ...(await rpc.wait(signed)), hash: signed.hash };
    } catch (error) {
      if (error instanceof Expired) throw error;
      onUncertain(error);
    }
    await pause(RETRY_MS);
  }
}
