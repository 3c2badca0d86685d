"""Block storage, execution, the transaction pool and consensus, as state machines that turn events into effects."""
