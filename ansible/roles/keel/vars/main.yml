---
# Ansible would resolve a relative path inside the collection, which an upgrade deletes.
_keel_key_path: "{{ keel_recovery_key | expanduser | realpath }}"
_keel_package_paths: "{{ keel_packages | map('expanduser') | map('realpath') }}"
_keel_package_directory: /var/cache/keel-packages
_keel_public_hosts: >-
  {{ groups.keel | map('extract', hostvars) | selectattr('keel_endpoints', 'defined')
     | selectattr('keel_endpoints') | map(attribute='inventory_hostname') }}
_keel_hosts_without_etcd: >-
  {{ groups.keel | zip(groups.keel | map('extract', hostvars) | map(attribute='keel_etcd', default=true) | map('bool'))
     | rejectattr(1) | map('first') }}
# With the packaged spec, the installation of keel-overlay-etcd alone makes a member a voter.
_keel_omits_overlay: >-
  {{ '<member>' in _keel_package.stdout and not keel_etcd | default(false) | bool
     and _keel_package.stdout is not search('<keel-overlay-etcd (?!not-installed|config-files)') }}
_keel_package_names: "{{ ['keel'] if _keel_omits_overlay else ['keel', 'keel-overlay-etcd'] }}"
_keel_package_files: >-
  {{ _keel_package_paths | reject('search', 'overlay[^/]*$') if _keel_omits_overlay else _keel_package_paths }}
