---
# Installs _keel_pg_paths, with the texts in _keel_pg_texts. The modules `copy` and `template` need
# several round trips for each file, which would be a third of the first run. They also do not sync.
- name: Write {{ _keel_pg_subject }}
  keel.cluster.postgresql_program:
    command: [write-files]
    stdin: "{{ {'files': dict(_keel_pg_paths | zip(_keel_pg_texts)), 'dry_run': ansible_check_mode} | to_json }}"
  register: _keel_pg_files
  check_mode: false
  changed_when: _keel_pg_files.stdout != ''
