---
# What the hosts of the database and its clients both need. These tasks change nothing.
- name: Read the status of the mesh
  keel.cluster.run:
    command: [mesh, status]
    read_only: true
  register: postgresql_status

- name: Read the host's memory, disk and routes
  ansible.builtin.script:
    cmd: describe_host.py {{ postgresql_data }} {{ postgresql_port_config }}
    executable: python3
  register: postgresql_description
  check_mode: false
  changed_when: false

- name: Note the host's description
  ansible.builtin.set_fact:
    postgresql_host: "{{ postgresql_description.stdout_lines | last | from_json }}"

- name: Require valid variables
  vars:
    postgresql_variables:
      port: "{{ postgresql_local_port }}"
      bridges: "{{ postgresql_local_bridges }}"
      parameters: "{{ postgresql_parameters }}"
      users: "{{ postgresql_users }}"
      databases: "{{ postgresql_databases }}"
    postgresql_mistakes: "{{ postgresql_variables | keel.cluster.postgresql_mistakes }}"
  ansible.builtin.fail:
    msg: "{{ postgresql_mistakes | join(' ') }} Hint: correct the inventory."
  when: postgresql_mistakes | length > 0
  any_errors_fatal: true

- name: Require that the local port is free
  ansible.builtin.assert:
    that: postgresql_local_port | string not in postgresql_host.other_listeners
    fail_msg: >-
      Another program listens on port {{ postgresql_local_port }}.
      Hint: set postgresql_local_port to a free port in the inventory.
    quiet: true
  any_errors_fatal: true
