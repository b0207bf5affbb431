---
# What the hosts of the database and its clients both need. These tasks change nothing.
- name: Read the status of the mesh
  keel.cluster.run:
    command: [mesh, status]
    read_only: true
  register: _keel_pg_status

- name: Read the host's memory, disk and routes
  keel.cluster.postgresql_program:
    command: [describe-host, "{{ _keel_pg_port_config }}"]
    read_only: true
  register: _keel_pg_description

- name: Note the host's description
  ansible.builtin.set_fact:
    _keel_pg_host: "{{ _keel_pg_description.stdout | from_json }}"

- name: Require valid variables
  vars:
    _keel_pg_variables:
      port: "{{ _keel_pg_local_port }}"
      bridges: "{{ _keel_pg_local_bridges }}"
      parameters: "{{ _keel_pg_parameters }}"
      access_rules: "{{ _keel_pg_access_rules }}"
      packages: "{{ _keel_pg_more_packages }}"
      primary: "{{ _keel_pg_own_primary }}"
      hosts: "{{ _keel_pg_hosts }}"
      users: "{{ _keel_pg_users }}"
      databases: "{{ _keel_pg_databases }}"
    _keel_pg_mistakes: "{{ _keel_pg_variables | keel.cluster.postgresql_mistakes }}"
  ansible.builtin.fail:
    msg: "{{ _keel_pg_mistakes | join(' ') }} Hint: correct the inventory."
  when: _keel_pg_mistakes | length > 0
  any_errors_fatal: true

- name: Require that the ports can be reserved
  ansible.builtin.assert:
    that: not _keel_pg_host.forces_syn_cookies
    fail_msg: >-
      net.ipv4.tcp_syncookies is 2, with which the reservation of the database's ports would block every client.
      Hint: run `sysctl net.ipv4.tcp_syncookies=1`, and correct that setting in /etc/sysctl.d.
    quiet: true
  any_errors_fatal: true

- name: Require that the local port is free
  ansible.builtin.assert:
    that: _keel_pg_local_port | string not in _keel_pg_host.other_listeners
    fail_msg: >-
      Another program listens on port {{ _keel_pg_local_port }}.
      Hint: set postgresql_local_port to a free port in the inventory.
    quiet: true
  any_errors_fatal: true
