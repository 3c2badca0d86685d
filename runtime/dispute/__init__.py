"""The dispute game (an interactive fraud proof) as pure functions: its moves, levels and final on-chain step."""
