// Downloading and starting Pyodide, with Solvent and its libraries installed.
import { EngineError } from "./errors.js";
import { loadSodium } from "./sodium.js";
import createPyodideModule from "./vendor/pyodide.asm.js";
import { loadPyodide } from "./vendor/pyodide.js";

const ARCHIVES = ["python.bin", "libraries.bin", "solvent.bin"];
const TAR_BLOCK = 512;
const PAGE_BYTES = 64 * 1024;
const MAX_MEMORY_BYTES = 2 ** 31 - PAGE_BYTES;

/** Fetch a file of the build. They are compressed there, since not every server compresses. */
async function download(name) {
  try {
    const response = await fetch(new URL(name, import.meta.url));
    if (!response.ok) throw new Error(`HTTP status ${response.status}`);
    const content = response.body.pipeThrough(new DecompressionStream("gzip"));
    return new Uint8Array(await new Response(content).arrayBuffer());
  } catch (error) {
    throw new EngineError("download", `${name}: ${error}`);
  }
}

/** Yield [path, content] for each file of a ustar archive. */
function* readArchive(archive) {
  const decoder = new TextDecoder();
  let rest = archive;
  const field = (start, length) => decoder.decode(rest.subarray(start, start + length)).split("\0")[0];
  while (rest[0]) {
    const name = field(0, 100);
    const size = parseInt(field(124, 12), 8);
    const prefix = field(345, 155);
    yield [prefix ? `${prefix}/${name}` : name, rest.subarray(TAR_BLOCK, TAR_BLOCK + size)];
    rest = rest.subarray(TAR_BLOCK * (1 + Math.ceil(size / TAR_BLOCK)));
  }
}

/**
 * Start Pyodide from files in memory.
 *
 * Its loader would fetch them, need a MIME type that some servers lack, and wait forever if the browser refuses its
 * WebAssembly. So this replaces the two functions that it calls, for this worker.
 */
function startInterpreter(files) {
  return new Promise((resolve, reject) => {
    self.fetch = async (url) => {
      const content = files.get(String(url).split("/").pop());
      return new Response(content, { status: content ? 200 : 404 });
    };
    WebAssembly.instantiateStreaming = (response, imports) =>
      WebAssembly.instantiate(files.get("pyodide.asm.wasm"), imports).catch(reject);
    loadPyodide({ indexURL: new URL(".", import.meta.url).href, createPyodideModule }).then(resolve, reject);
  });
}

/**
 * Make allocations fail at 2 GiB. Pyodide would grow to 4 GiB, but some of its JavaScript takes higher addresses for
 * negative ones, and silently reads zeros there.
 */
function limitMemory() {
  const grow = WebAssembly.Memory.prototype.grow;
  WebAssembly.Memory.prototype.grow = function (pages) {
    if (this.buffer.byteLength + pages * PAGE_BYTES > MAX_MEMORY_BYTES) throw new RangeError("out of memory");
    return grow.call(this, pages);
  };
}

function install(FS, folder, files) {
  for (const [name, content] of files) {
    const path = `${folder}/${name}`;
    FS.mkdirTree(path.slice(0, path.lastIndexOf("/")));
    FS.writeFile(path, content, { canOwn: true });
  }
}

export async function startPython(onStage) {
  onStage("download");
  const [interpreter, ...packages] = (await Promise.all(ARCHIVES.map(download))).map(readArchive);
  onStage("python");
  limitMemory();
  const pyodide = await startInterpreter(new Map(interpreter));
  const sitePackages = pyodide.runPython("import site; site.getsitepackages()[0]");
  for (const files of packages) install(pyodide.FS, sitePackages, files);
  // The working directory will have the reader's folders, from which nothing may be imported.
  pyodide.runPython("import importlib, sys; sys.path.remove(''); importlib.invalidate_caches()");
  pyodide.registerJsModule("libsodium", await loadSodium());
  return pyodide;
}
