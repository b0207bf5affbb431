"""The certificate authority at work: enrol, sign, renew, revoke."""
