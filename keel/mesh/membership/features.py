"""The words in `versions` that name an ability, and no kind of record or message. Pure."""

DOMAIN_NAME = "domain-name"  # The member signs and accepts NAME.keel in certificates.
FORMATION = "formation"  # The member reads the cluster's formation in the answer to `history`.

FEATURES = (DOMAIN_NAME, FORMATION)
