---
# Patroni's unit and configuration name some of these files, so they come first.
- name: Install the programs
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the programs for repairs and imports, and the deadlines for connections
    _keel_pg_copied:
      - "{{ _keel_pg_library }}/pg_service.conf"
      - "{{ _keel_pg_library }}/drop-lost-slots"
      - "{{ _keel_pg_library }}/repair_policy.py"
      - "{{ _keel_pg_library }}/repair.py"
      - "{{ _keel_pg_library }}/create_objects.py"
      - "{{ _keel_pg_library }}/extensions.py"
      - "{{ _keel_pg_library }}/pgimport/__init__.py"
      - "{{ _keel_pg_library }}/pgimport/cli.py"
      - "{{ _keel_pg_library }}/pgimport/dump.py"
      - "{{ _keel_pg_library }}/pgimport/programs.py"
      - "{{ _keel_pg_library }}/pgimport/server.py"
      - "{{ _keel_pg_library }}/pgimport/target.py"
      - "{{ _keel_pg_library }}/pgimport/users.py"
      - /usr/local/sbin/keel-postgresql-import
      - /etc/systemd/system/postgresql-repair.timer
    _keel_pg_rendered:
      - "{{ _keel_pg_library }}/version"
      - "{{ _keel_pg_library }}/rewind"
      - /etc/systemd/system/postgresql-repair.service
    _keel_pg_paths: "{{ _keel_pg_copied + _keel_pg_rendered }}"
    _keel_pg_texts: >-
      {{ query('file', *(_keel_pg_copied | map('regex_search', '(pgimport/)?[^/]+$')), rstrip=false)
         + [_keel_pg_version | string] + query('template', 'rewind.j2', 'postgresql-repair.service.j2') }}

- name: Note whether the timer may be missing
  ansible.builtin.set_fact:
    _keel_pg_lacks_timer: "{{ ansible_check_mode and _keel_pg_files is changed }}"
