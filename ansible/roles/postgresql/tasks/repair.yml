---
# Patroni's unit and configuration name some of these files, so they come first.
- name: Install the repairs
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the programs that repair a standby, and the deadlines for connections
    _keel_pg_copied:
      - "{{ _keel_pg_library }}/pg_service.conf"
      - "{{ _keel_pg_library }}/drop-lost-slots"
      - "{{ _keel_pg_library }}/repair_policy.py"
      - "{{ _keel_pg_library }}/repair.py"
      - /etc/systemd/system/postgresql-repair.timer
    _keel_pg_paths: "{{ _keel_pg_copied + [_keel_pg_library ~ '/rewind', '/etc/systemd/system/postgresql-repair.service'] }}"
    _keel_pg_texts: >-
      {{ query('file', *(_keel_pg_copied | map('basename')), rstrip=false)
         + query('template', 'rewind.j2', 'postgresql-repair.service.j2') }}

- name: Note whether the timer may be missing
  ansible.builtin.set_fact:
    _keel_pg_lacks_timer: "{{ ansible_check_mode and _keel_pg_files is changed }}"
