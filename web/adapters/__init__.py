"""The interfaces of the two extension modules that Pyodide lacks, over the same C code in WebAssembly."""
