"""Market benchmarks: honest and dishonest workers, simulated or modelled, to test that honesty pays."""
