// The client: a connection that also signs and submits extrinsics, and waits for their outcome.

import { Connection, NodeDown, RpcError, pause } from "./connection.js";
import { buildCall, eraFrom, finish, signingMessage } from "./extrinsic.js";

/** The extrinsic can no longer be included in a block. Sign the call again. */
export class Expired extends Error {
  name = "Expired";
}

/** How many blocks an extrinsic stays valid. */
const ERA_BLOCKS = 1024;
const POLL_MS = 200;
const RESUBMIT_MS = 2000;
const BANNED = 1012;
const ALREADY_IMPORTED = 1013;
const NO_SIGNATURE = new Uint8Array(64);

/** Refusals of an extrinsic that the pool or a block has already. */
const isKnown = (error) =>
  error instanceof RpcError && ([ALREADY_IMPORTED, 1014].includes(error.code) || error.data?.code === "stale_nonce");

export class Client extends Connection {
  /** What names the chain and its rules; asked again when the node was away, since another may have taken its place. */
  #chain = null;

  constructor(url, options) {
    super(url, options);
    this.addEventListener("state", () => (this.#chain = null));
  }

  /** Estimate the fee of a call, in units (a bigint). No signature is needed. */
  async estimateFee(address, name, args) {
    const { unsigned } = await this.#prepare(address, name, args, 0);
    const { partialFee } = await this.call("payment_queryInfo", [finish(unsigned, NO_SIGNATURE).raw]);
    return BigInt(partialFee);
  }

  /** Sign a call without submitting it: `sign(account, "balances.transfer", { to, amount })`. */
  async sign(account, name, args, { tip = 0 } = {}) {
    const { unsigned, chain, block } = await this.#prepare(account.address, name, args, tip);
    const signature = await account.sign(signingMessage(unsigned, chain));
    return { ...finish(unsigned, signature), block, death: block + ERA_BLOCKS };
  }

  /** Sign a call and submit it to the node's transaction pool. `wait` returns its outcome. */
  async submit(account, name, args, options) {
    const signed = await this.sign(account, name, args, options);
    await this.handIn(signed);
    return signed;
  }

  /** Submit a signed extrinsic, retrying if the node restarts. Throws `RpcError` if the pool rejects it. */
  async handIn({ raw }) {
    const deadline = Date.now() + 1000 * this.patience;
    for (let isUncertain = false; ; isUncertain = true) {
      try {
        return await this.callOnce("author_submitExtrinsic", [raw]);
      } catch (error) {
        // An answer that was lost leaves it open whether the node has the extrinsic.
        if (error.code === ALREADY_IMPORTED || (isUncertain && isKnown(error))) return null;
        if (!(error instanceof NodeDown) || Date.now() >= deadline) throw error;
      }
      await pause(POLL_MS);
    }
  }

  /**
   * Wait until a block includes the extrinsic, and return its outcome: {ok, error, fee, block, blockHash, events}. The
   * call may have failed: then `ok` is false, and `error` says why. Throws `Expired`.
   */
  async wait(signed) {
    let [next, handInAt, isSpent] = [signed.block + 1, Date.now() + RESUBMIT_MS, false];
    for (;;) {
      const blockHash = await this.call("chain_getBlockHash", [next]);
      if (blockHash !== null) {
        const outcome = await this.#find(signed.hash, next, blockHash);
        if (outcome) return outcome;
        next += 1;
      } else if (next >= signed.death) throw new Expired("the extrinsic expired before it was included");
      else if (Date.now() < handInAt) await pause(POLL_MS);
      else {
        // The node may have lost its pool. Where the nonce is used, a change of forks may have put the extrinsic into a
        // block that was looked at before: look once more.
        if (await this.#isSpent(signed)) {
          if (isSpent) throw new Expired("another extrinsic of the account used the same nonce");
          [next, isSpent] = [signed.block + 1, true];
        }
        handInAt = Date.now() + RESUBMIT_MS;
      }
    }
  }

  async #find(hash, block, blockHash) {
    const { receipts, events } = await this.call("chain_getBlockEvents", [blockHash]);
    const receipt = receipts.find((one) => one.hash === hash);
    if (!receipt) return null;
    const { ok, error, fee, firstEvent, eventCount } = receipt;
    return { ok, error, fee: BigInt(fee), block, blockHash, events: events.slice(firstEvent, firstEvent + eventCount) };
  }

  /** Resubmit the extrinsic, and return whether its nonce was already used. */
  async #isSpent(signed) {
    try {
      await this.handIn(signed);
    } catch (error) {
      if (error.data?.code === "stale_nonce") return true;
      if (!isKnown(error) && error.code !== BANNED) throw error;
    }
    return false;
  }

  async #prepare(address, name, args, tip) {
    const call = buildCall(name, args);
    this.#chain ??= Promise.all([this.call("chain_getBlockHash", [0]), this.call("state_getRuntimeVersion")]);
    const [genesis, version] = await this.#chain.catch((error) => {
      this.#chain = null;
      throw error;
    });
    const [nonce, anchor] = await Promise.all([this.call("system_accountNextIndex", [address]), this.#lastingBlock()]);
    const block = Number(anchor.number);
    const unsigned = { call, signer: address, nonce, era: eraFrom(block, ERA_BLOCKS), tip };
    const chain = { genesis_hash: genesis, era_hash: anchor.hash, spec_version: version.specVersion };
    return { unsigned, chain, block };
  }

  /** What an era is born at: the last final block, which no fork lacks, unless finality stopped long ago. */
  async #lastingBlock() {
    const [head, hash] = await Promise.all([this.call("chain_getHeader"), this.call("chain_getFinalizedHead")]);
    const final = await this.call("chain_getHeader", [hash]);
    return Number(head.number) - Number(final.number) < ERA_BLOCKS / 2 ? final : head;
  }
}
