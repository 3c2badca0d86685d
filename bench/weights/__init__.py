"""Weight benchmarks: the worst case of every call, measured for the table in `solvent.runtime.weights`."""
