// node compile_bytecode.mjs PYODIDE SOURCES: write NAME.pyc next to each NAME.py in SOURCES, with Pyodide's Python.
import { pathToFileURL } from "node:url";

const [pyodideFolder, sources] = process.argv.slice(2);
const { loadPyodide } = await import(pathToFileURL(`${pyodideFolder}/pyodide.mjs`));
const pyodide = await loadPyodide();
pyodide.mountNodeFS("/sources", sources);
pyodide.runPython(`
import pathlib, py_compile
for path in pathlib.Path("/sources").rglob("*.py"):
    name = str(path.relative_to("/sources"))
    mode = py_compile.PycInvalidationMode.UNCHECKED_HASH
    py_compile.compile(path, f"{path}c", name, doraise=True, invalidation_mode=mode)
`);
