"""Groups pallet: named allowlists of accounts, and the readers of private tasks.

A private task is encrypted for its *readers*. Only they may be drawn for it, challenge it or continue it. If the task
names a *group*, a reader other than the submitter is drawn only while it is a member.

**Start with** `storage.Readers`, then `readers.allowlist`.

Storage
-------
- `GROUPS`: each group's owner and members, by name.
- `REQUESTS`: pending requests to join a group.
- `READERS`: the readers and encrypted keys of each private task, from its submission on.
- `SIGNERS`: the proxy that submitted a task, if one did.

Calls
-----
- Anybody: ``create``, ``ask``, and ``remove`` of itself (`members`).
- A group's owner: ``admit``, ``remove`` and ``disband`` (`members`).
- A private task's submitter: ``change_keys`` (`readers`).

States
------
An account's relation to a group:

==================  =========  =============================================================
from                to         when
==================  =========  =============================================================
outside             requested  ``ask``, which holds a deposit until the request ends
outside, requested  member     ``admit``
requested, member   outside    ``remove``
member              outside    ``disband``; a request stays until its account removes it
==================  =========  =============================================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.groups.members import Admit, Ask, Create, Disband, Remove
from solvent.runtime.pallets.groups.readers import (
    ChangeKeys, allowlist, among, enter_readers, is_private, pot_of, require_form, require_key, require_reader,
)
from solvent.runtime.pallets.groups.storage import (
    GROUPS, MAXIMUM_BOX, MAXIMUM_MEMBERS, PALLET, READERS, REQUESTS, SIGNERS, SIGNERS_SINCE, Group, KeysOutdated,
    Readers, Request, SealedKeys, is_name,
)
