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
# With the packaged spec, the installation of keel-overlay-etcd alone makes a member a voter.
keel_omits_overlay: >-
  {{ '<member>' in keel_package.stdout and not keel_etcd | default(false) | bool
     and keel_package.stdout is not search('<keel-overlay-etcd (?!not-installed|config-files)') }}
keel_package_names: "{{ ['keel'] if keel_omits_overlay else ['keel', 'keel-overlay-etcd'] }}"
keel_package_files: >-
  {{ keel_package_paths | reject('search', 'overlay[^/]*$') if keel_omits_overlay else keel_package_paths }}
