---
# Patroni's configuration names some of these files, so they come first.
- name: Install the programs that repair a standby, and the deadlines for connections
  ansible.builtin.copy:
    src: "{{ item | basename }}"
    dest: "{{ item | dirname }}/"
    mode: "0644"
    directory_mode: "0755"
  loop:
    - "{{ _keel_pg_library }}/pg_service.conf"
    - "{{ _keel_pg_library }}/drop-lost-slots"
    - "{{ _keel_pg_library }}/repair_policy.py"
    - "{{ _keel_pg_library }}/repair.py"
    - /etc/systemd/system/postgresql-repair.timer

- name: Install the guard for rewinds
  ansible.builtin.template:
    src: rewind.j2
    dest: "{{ _keel_pg_library }}/rewind"
    mode: "0755"

- name: Install the unit for repairs
  ansible.builtin.template:
    src: postgresql-repair.service.j2
    dest: /etc/systemd/system/postgresql-repair.service
    mode: "0644"
  register: _keel_pg_repair_unit
