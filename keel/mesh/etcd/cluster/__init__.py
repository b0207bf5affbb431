"""etcd's members: bootstrap, learners, removal, restart, reset, upgrade."""
