"""One market for tests and benchmarks: the shipped workers (`market`) on one of three back ends.

`pallets` runs the runtime alone and is the fastest, `in_process` signs every call and makes a block for it, and
`network` has several validators in virtual time.

- `pallets.PalletMarket` is for incentives, draws and deadlines. It runs any preset and runtime version, skips idle
  blocks, and can be forked.
- `in_process.InProcessMarket` is for workers, RPC and commands.
- `network.NetworkMarket` is for forks, finality and upgrades.

On a ``PalletMarket``, ``set_conduct(name, matmul_blocks=30)`` makes a worker's jobs last for blocks. ``restart`` kills
it in mid-step, and can change its limits or delete its files. ``set_conduct(name, offline=True)`` suspends its machine
without notice: it neither computes nor renews its lease.
"""
