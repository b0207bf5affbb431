"""The words in `versions` that name an ability, and no kind of record or message. Pure."""

DOMAIN_NAME = "domain-name"  # The member signs and accepts NAME.keel in certificates.
FORMATION = "formation"  # The member reads the cluster's formation in the answer to `history`.
JOIN_CHAIN = "join-chain"  # As an inviter, the member takes a joining node's earlier admissions.

FEATURES = (DOMAIN_NAME, FORMATION, JOIN_CHAIN)
