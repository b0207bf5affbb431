---
# Installs keel where it is missing. Only upgrade.yml changes an installed keel.

# Clones may share the machine ID, and containers may share the boot ID. So both are compared.
- name: Identify the machine
  ansible.builtin.raw: cat /etc/machine-id /proc/sys/kernel/random/boot_id | sha256sum
  register: _keel_machine
  check_mode: false
  changed_when: false

# Only the hash is compared, because the output may begin with a login banner.
- name: Require a machine for each host
  vars:
    _keel_same: >-
      {{ ansible_play_hosts | map('extract', hostvars) | selectattr('_keel_machine.stdout', 'defined')
         | selectattr('_keel_machine.stdout', 'contains', _keel_machine.stdout | regex_search('[0-9a-f]{64}  -'))
         | map(attribute='inventory_hostname') }}
  ansible.builtin.assert:
    that: _keel_same | length == 1
    fail_msg: >-
      {{ _keel_same | join(' and ') }} are the same machine. Correct ansible_host or ansible_port in the inventory.
    quiet: true

- name: Look for keel
  ansible.builtin.import_tasks: installed.yml

# Check mode cannot go further on such a host, which may even lack Python.
- name: Install keel
  ansible.builtin.include_tasks: packages.yml
  when: _keel_package is changed and not ansible_check_mode
