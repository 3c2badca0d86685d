"""The runtime: the deterministic state-transition function (state, block) -> (state, events), in integers and bytes."""
