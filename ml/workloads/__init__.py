"""Plans with many tasks: data-parallel shards, and hyperparameter sweeps."""
