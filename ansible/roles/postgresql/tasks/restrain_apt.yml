---
# Debian's package restarts Patroni only if this script is executable. systemd does not use the
# script, and dpkg keeps the mode of a configuration file. A policy-rc.d would replace the operator's.
- name: Keep an update of the package from restarting Patroni
  ansible.builtin.file:
    path: /etc/init.d/patroni
    mode: "0644"
