---
# Patroni's unit and configuration name some of these files, so they come first.
- name: Install the programs, their units, and the deadlines for connections
  vars:
    _keel_pg_contents:
      /usr/local/lib/keel-postgresql/version: "{{ _keel_pg_version | string }}"
      /usr/local/lib/keel-postgresql/hosts: "{{ lookup('template', 'hosts.j2') }}"
      /usr/local/lib/keel-postgresql/pg_service.conf: "{{ lookup('file', 'pg_service.conf', rstrip=false) }}"
      /usr/local/lib/keel-postgresql/await-primary: "{{ lookup('template', 'await-primary.j2') }}"
      /usr/local/lib/keel-postgresql/rewind: "{{ lookup('template', 'rewind.j2') }}"
      /usr/local/lib/keel-postgresql/server: "{{ lookup('template', 'server.j2') }}"
      /usr/local/lib/keel-postgresql/start-patroni: "{{ lookup('template', 'start-patroni.j2') }}"
      /etc/systemd/system/postgresql-repair.service: "{{ lookup('template', 'postgresql-repair.service.j2') }}"
      /etc/systemd/system/postgresql-repair.timer: "{{ lookup('file', 'postgresql-repair.timer', rstrip=false) }}"
  keel.cluster.postgresql_program:
    command: [install]
    stdin: "{{ {'files': _keel_pg_contents, 'dry_run': ansible_check_mode} | to_json }}"
  register: _keel_pg_programs
  check_mode: false
  changed_when: _keel_pg_programs.stdout != ''

- name: Note whether the timer may be missing
  ansible.builtin.set_fact:
    _keel_pg_lacks_timer: "{{ ansible_check_mode and _keel_pg_programs is changed }}"
