"""Who may author a block and which block is final, with a validator's keys and signing history."""
