// The module `libsodium` of web/adapters/nacl. It calls the C functions directly, because libsodium's JavaScript
// wrappers throw both for an invalid signature and for a fault of their own.
import createSodium from "./vendor/libsodium.js";

export async function loadSodium() {
  const sodium = await createSodium({ getRandomValue: () => crypto.getRandomValues(new Uint32Array(1))[0] });
  if (sodium._sodium_init() < 0) throw new Error("libsodium did not initialize");

  /** Call a function with an output buffer, then integers and byte arrays. Returns undefined if it refuses them. */
  function call(name, outputBytes, ...inputs) {
    const allocated = [];
    function copyIn(bytes) {
      const address = sodium._malloc(bytes.length);
      if (!address) throw new RangeError("libsodium is out of memory");
      allocated.push(address);
      sodium.HEAPU8.set(bytes, address);
      return address;
    }
    try {
      const output = copyIn(new Uint8Array(outputBytes));
      const values = inputs.map((input) => (typeof input === "number" ? input : copyIn(input)));
      const status = sodium[`_${name}`](output, ...values);
      return status === 0 ? sodium.HEAPU8.slice(output, output + outputBytes) : undefined;
    } finally {
      for (const address of allocated) sodium._free(address);
    }
  }

  return { call };
}
