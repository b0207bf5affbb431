"""The members of the etcd cluster: bootstrap, learners, removal, restart, reset and upgrade."""
