"""Sealed runtimes: ``vN.zip`` beside this file holds runtime version N, and imports as the package ``vN`` in here.

A sealed runtime executes the blocks of its version for ever. An archive holds the modules of `solvent.runtime` as they
were released, so a search through the sources finds each rule once. ``./run seal`` adds one.

`versions` says which runtime a version number stands for, `archives` imports it, and `sealed_names` lists what has
another name in it. None of them is part of a runtime.
"""

SHARED = (
    "block", "codec", "commitments", "crypto", "errors", "finality", "hashing", "known_answers", "lottery", "merkle",
    "merkle_range", "seals", "state", "trees", "voters", "votes", "vrf",
)  # fmt: skip
"""Modules that no archive holds: encodings, hashes, signatures and proofs, which no version changes. All versions use
the same ones, so that a header, a state or an error is of one class whoever made it."""

DIGESTS = {
    1: "f64410d27143b8fc6ad8bd5f920051a4d6dbc43ffcd863a10ba0ca1a16e093b3",
    2: "5bea99d519df3ff65db598e01609c82bd47a7e676c1a95a41df18ad719eaa5f0",
    4: "7f834af56be2667eac1dc2ff748751a1216a63bc92d27eac5864206d040b1e77",
    5: "4fe123b97c33a722a70f7dc85cff4c26ab30a03e9668e049dee37b660d7ec6c5",
    6: "2cf56ae303997538c155c244498cad26dd47cc9636954721d5f0a8ea83f19722",
    7: "51bf42b87b4628d5c804b8a7e47467f3b4351423d989b2984e1fff19515dfa21",
    8: "1b5df57feaa482e3d6103128962d7b747579856101bbb09a18e4c8fc3f6d5e4b",
}
"""Runtime version -> blake2b-256 of its sealed sources. Entries are never changed or removed."""

DRAFT_VARIABLE = "SOLVENT_DRAFT_RUNTIME"
"""Set to 1, it lets a process run the draft. ``solvent --draft-runtime`` sets it."""

__path__ += [f"{__path__[0]}/v{version}.zip" for version in DIGESTS]
