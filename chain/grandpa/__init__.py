"""GRANDPA finality: rounds of prevotes and precommits. `docs/design/finality.md` has the protocol and its proof.

- `authorities`: who votes, with what weight, and what a quorum is;
- `messages`: the voters' messages and their bounded decoding;
- `tree`: the block tree interface;
- `view`: one stage's votes: supermajorities, the ghost, what is still possible;
- `round`: two views: the estimate, and whether the round is completable;
- `effects`: the actions that a voter requests from its node;
- `rounds` and `ballot`: the voting rules, and this voter's signed votes;
- `voter`: the state machine that validates messages and drives the rounds;
- `justify`: building justifications. The runtime verifies them (`solvent.runtime.finality`).

A set has at most 1,024 voters, which limits ``RecordGrounds`` to 1.6 MB. Memory holds the previous, current and next
round, each with one proposal and two votes per voter and stage. Votes waiting for blocks have the same bound, and votes
of other rounds are dropped. One justification and one catch-up may be pending.

A stalled voter asks for votes once every four gossip times. A peer is penalised only for answers that no honest node
gives, so not for relaying a wrong block number that it could not check.
"""
