"""Groups: whom people trust with data that not everybody may read, and who can read which task.

`storage` declares records, storage, events and errors; `members` is how people come to be on a group's list; `readers`
says who can read a task, and what follows from that for the pallets that draw workers and hear challenges.
"""

from solvent.runtime.pallets.groups.members import Admit, Ask, Create, Disband, Remove
from solvent.runtime.pallets.groups.readers import (
    ChangeKeys,
    allowlist,
    among,
    enter_readers,
    is_closed,
    pot_of,
    require_form,
    require_key,
    require_reader,
)
from solvent.runtime.pallets.groups.storage import (
    GROUPS,
    MAXIMUM_BOX,
    MAXIMUM_MEMBERS,
    PALLET,
    READERS,
    REQUESTS,
    Group,
    KeysOutdated,
    Readers,
    Request,
    SealedKeys,
    is_name,
)

__all__ = [
    "GROUPS",
    "MAXIMUM_BOX",
    "MAXIMUM_MEMBERS",
    "PALLET",
    "READERS",
    "REQUESTS",
    "Admit",
    "Ask",
    "ChangeKeys",
    "Create",
    "Disband",
    "Group",
    "KeysOutdated",
    "Readers",
    "Remove",
    "Request",
    "SealedKeys",
    "allowlist",
    "among",
    "enter_readers",
    "is_closed",
    "is_name",
    "pot_of",
    "require_form",
    "require_key",
    "require_reader",
]
