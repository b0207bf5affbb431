"""Constants for the rules that keel's own code tests for.

A rule is the identifier of a refusal (`Refused.rule`). The code that raises a rule and the code
that tests for it use the same constant, so that the type checker finds a misspelling. Any other
rule is written out where it is raised. A value must stay if docs/rules.md lists it, or if a member
of the previous release tests for it.
"""

CHANNEL_BEHIND = "channel-behind"
CHANNEL_BUSY = "channel-busy"
CREDENTIAL_NOT_GRANTED = "credential-not-granted"
ENROLMENT_NOT_ADMITTED = "enrolment-not-admitted"
ETCD_DATA_DIVERGED = "etcd-data-diverged"
ETCD_DATA_MISSING = "etcd-data-missing"
ETCD_STATE_OLDER = "etcd-state-older"
FORM_LOST = "form-lost"
GRANT_ROOT_UNKNOWN = "grant-root-unknown"
JOIN_KEY_REMOVED = "join-key-removed"
LEADER_NONE = "leader-none"
MEMBER_AMBIGUOUS = "member-ambiguous"
MEMBER_UNKNOWN = "member-unknown"
NOT_THE_SIGNER = "not-the-holder"
NO_CERTIFICATE = "no-certificate"
REPLACE_ANSWERS = "replace-answers"
REPLACE_BUSY = "replace-busy"
REPLACE_NO_CONSENT = "replace-no-consent"
REPLACE_OVERTAKEN = "replace-overtaken"
REPLACE_TOO_FEW = "replace-too-few"
RESET_HAS_LEADER = "reset-has-leader"
RESET_HAS_QUORUM = "reset-has-quorum"
RESET_NO_DATA = "reset-no-data"
RESET_NO_SIGNER = "reset-no-signer"
RESET_SILENT = "reset-silent"
RESET_UNREAD = "reset-unread"
REVOCATION_NOT_YOURS = "revocation-not-yours"
ROTATION_UNHEALTHY = "rotation-unhealthy"
SIGNER_KEY_MISSING = "signer-key-missing"
SIGNER_NEWER = "signer-newer"
SIGNER_RESTORED = "holder-restored"
SIGNER_STATE = "signer-state"
SNAPSHOT_NOT_VOTER = "snapshot-not-voter"
SPACE_NO_LEADER = "space-no-leader"
START_ALONE = "start-alone"
START_CLONE_CHECK = "start-clone-check"
START_DIVERGED = "start-diverged"
TIMEOUT = "timeout"
TOKEN_DAMAGED = "token-damaged"  # noqa: S105
TOKEN_EMPTY = "token-empty"  # noqa: S105
TOKEN_PREFIX = "token-prefix"  # noqa: S105
UNREACHABLE = "unreachable"
UPGRADE_NO_MEMBER = "upgrade-no-member"
WINDOW_UNCONFIRMED = "window-unconfirmed"

NO_RESPONSE = (TIMEOUT, UNREACHABLE)
"""The member has not responded, so it has not refused anything either."""

# Prefixes. Each matches all rules of one subject.
ANY_CREDENTIAL = "credential-"
ANY_ENROLMENT = "enrolment-"
ANY_GRANT = "grant-"
ANY_REPLACE = "replace-"
ANY_REVOCATION = "revocation-"
ANY_START = "start-"
