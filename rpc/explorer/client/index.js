// The package's entry point: `Client` calls RPC methods, subscribes and submits extrinsics; `Account` holds a key.

export { Account, SecretError } from "./account.js";
export { fromAddress, fromHex, toAddress, toHex } from "./bytes.js";
export { Client, Expired } from "./client.js";
export { NodeDown, RpcError } from "./connection.js";
export { EncodingError } from "./encoding.js";
