"""Groups pallet: named allowlists of accounts, and the readers of private tasks.

`storage` declares records, storage, events and errors. `members` has the membership calls. `readers` decides who can
read a private task, and so who may be drawn for it or challenge it.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.groups.members import Admit, Ask, Create, Disband, Remove
from solvent.runtime.pallets.groups.readers import (
    ChangeKeys, allowlist, among, enter_readers, is_closed, pot_of, require_form, require_key, require_reader,
)
from solvent.runtime.pallets.groups.storage import (
    GROUPS, MAXIMUM_BOX, MAXIMUM_MEMBERS, PALLET, READERS, REQUESTS, Group, KeysOutdated, Readers, Request, SealedKeys,
    is_name,
)
