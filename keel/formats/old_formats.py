"""Every way in which the state of an earlier release differs, and how keel reads that state.

keel migrates no file. A new field is optional, and a field that is no longer written arrives in the
record's `extra` (keel.formats.codec). tests/state has the samples.

| written by | what differs                             | how it is read                           |
|------------|------------------------------------------|------------------------------------------|
| 0.1        | the ledger may end in half a line        | that line is dropped: `whole_lines`      |
| 0.1        | a queue has `revoke` and `confirmation`  | accepted: `pending.Wanted`               |
| 0.1        | a learner has `heard` and `replaces`     | kept in `extra`, and not used            |
| 0.1        | a stored CRL may not be in the roster    | the signer issues the next CRL           |
| up to 0.2  | a copy is named NODE-WEEKDAY             | never deleted: `is_weekday_copy`         |
| up to 0.2  | a certificate lacks the name NAME.keel   | accepted, and replaced: `in_domain`      |
| up to 0.2  | `Copied` has no `recipient`              | the copy is made again, with a new name  |
| up to 0.3  | `Copied` has no `cluster_id`             | the snapshot's note has the ID           |
| up to 0.3  | a snapshot's note has no `problem`       | the snapshot counts as readable          |
| up to 0.3  | etcd-loaded.json has no time             | etcd's age is unknown                    |
| up to 0.5  | a member has alerts, but no history      | `keel mesh log` shows the alerts instead |
| up to 0.5  | an alert has no `incident`               | it is grouped like a new alert           |
| up to 0.10 | the data's marker has no disk counter    | the count is 0                           |
| up to 0.11 | a snapshot's note has no `member`        | its cluster or its time shows its mesh   |
| up to 0.11 | a mesh may have no recovery key          | the status asks for one: `add_key`       |
| up to 0.11 | the roster has votes                     | they count: `membership.votes`           |
| up to 0.11 | a pending removal may be a vote          | it is confirmed as a block               |
| up to 0.11 | the log of bootstraps has `lost`         | older roots are doubted: `lost_records`  |
| up to 0.12 | etcd.env may have no quota               | the last run's stays: `quota.installed`  |
| up to 0.12 | a drop-in of etcd.service has the quota  | the quota does not fall: `keeps_quota`   |
"""

import re

_WEEKDAY = "(?:mon|tues|wednes|thurs|fri|satur|sun)day"


def is_weekday_copy(name: str, node: str, suffix: str) -> bool:
    """`suffix` is a regular expression. Such a file names no mesh, and so may belong to any."""
    return bool(re.fullmatch(rf"{node}-{_WEEKDAY}{suffix}", name))


def whole_lines(ledger: bytes) -> bytes:
    """Drop an incomplete last line. keel 0.1 appended in place, so a crash could leave one."""
    return ledger[: ledger.rfind(b"\n") + 1]
