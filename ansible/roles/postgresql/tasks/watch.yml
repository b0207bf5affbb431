---
- name: Keep apt from restarting Patroni
  ansible.builtin.import_tasks: restrain_apt.yml

- name: Install the rules for automatic updates
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the rules for automatic updates
    _keel_pg_paths:
      - /etc/apt/apt.conf.d/15keel-postgresql
      - /etc/needrestart/conf.d/keel-postgresql.conf
      - /etc/unattended-upgrades/plugins/keel-postgresql.py
    _keel_pg_texts: "{{ query('file', *(_keel_pg_paths | map('basename')), rstrip=false) }}"

- name: Create the directory for checks
  ansible.builtin.file:
    path: /etc/keel/checks.d
    state: directory
    mode: "0755"

- name: Install the checks
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the checks
    _keel_pg_checks: [primary, commits, standbys, passwords, slots, disk, update, extensions]
    _keel_pg_paths: "{{ ['/etc/keel/checks.d/postgresql-'] | product(_keel_pg_checks) | map('join') }}"
    _keel_pg_texts: "{{ query('template', *(['checks/'] | product(_keel_pg_checks, ['.j2']) | map('join'))) }}"
