"""One market for tests and benchmarks: the shipped workers (`market`) on one of three back ends.

`pallets` runs the runtime alone and is the fastest, `in_process` signs every call and makes a block for it, and
`network` has several validators in virtual time.
"""
