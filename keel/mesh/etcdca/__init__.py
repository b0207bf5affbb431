"""etcd's certificate authority: enrolment, renewal, revocation, and moving the signer."""
