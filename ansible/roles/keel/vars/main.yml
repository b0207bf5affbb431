---
# Ansible would resolve a relative path inside the collection, which an upgrade deletes.
keel_key_path: "{{ keel_recovery_key | expanduser | realpath }}"
keel_package_paths: "{{ keel_packages | map('expanduser') | map('realpath') }}"
keel_package_directory: /var/cache/keel-packages
keel_public_hosts: >-
  {{ groups.keel | map('extract', hostvars) | selectattr('keel_endpoints', 'defined')
     | selectattr('keel_endpoints') | map(attribute='inventory_hostname') }}
keel_hosts_without_etcd: >-
  {{ groups.keel | zip(groups.keel | map('extract', hostvars) | map(attribute='keel_etcd', default=true) | map('bool'))
     | rejectattr(1) | map('first') }}
# The settings that the host's spec states. `keel spec show` adds the defaults to them.
keel_written: "{{ keel_file.stdout | from_yaml or {} }}"
