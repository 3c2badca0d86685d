"""One worker account on many machines: computations run as tasks of Dask, and tensors go through shared storage."""
