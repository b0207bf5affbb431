# keel's configuration for this node. `man keel.spec` describes every setting.
# After a change, run `keel spec check`, then `keel spec apply`.
# `keel diff` shows what would change.

# The mode cloud_advanced lets this node run etcd, if the package
# keel-overlay-etcd is installed. With the mode cloud or local, the node is a
# member without etcd. No mode needs a cloud provider.
installation: {mode: cloud_advanced}

network:
  wireguard:
    port: 51820
    # The addresses at which other members reach this node. If the list is
    # empty, keel uses this host's global addresses. If a public address is
    # forwarded to this node, set that address, such as ["203.0.113.7:51820"].
    endpoints: []
