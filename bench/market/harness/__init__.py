"""One market for tests and benchmarks: the shipped workers (`market`) on one of three back ends.

`pallets` runs the runtime alone and is the fastest, `ledger` makes a block for each call on one node's ledger, and
`network` has several validators in virtual time.
"""
