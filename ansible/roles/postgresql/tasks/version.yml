---
# Decides the cluster's major version. These tasks change only apt's indexes.
- name: Look for the versions of PostgreSQL
  keel.cluster.postgresql_program:
    command: [describe-versions, "{{ 'keep' if ansible_check_mode else 'refresh' }}"]
    read_only: true
  register: _keel_pg_versions

- name: Note the version
  vars:
    _keel_pg_found_versions: "{{ _keel_pg_surveys | map(attribute='_keel_pg_versions.stdout') | map('from_json') }}"
    _keel_pg_choice: >-
      {{ dict(ansible_play_hosts | zip(_keel_pg_found_versions))
         | keel.cluster.postgresql_choose_version(
             _keel_pg_major_version, _keel_pg_more_packages, keel_postgresql_major_version is defined) }}
  ansible.builtin.set_fact:
    _keel_pg_version: "{{ _keel_pg_choice.version }}"
    _keel_pg_version_refusal: "{{ _keel_pg_choice.refusal }}"
    _keel_pg_version_warning: "{{ _keel_pg_choice.warning }}"
  run_once: true # noqa: run-once[task]

- name: Say that the inventory's version is ignored
  ansible.builtin.debug:
    msg: "{{ _keel_pg_version_warning }}"
  when: _keel_pg_version_warning != ''
  run_once: true # noqa: run-once[task]

# A check does not update apt's indexes, and a new machine may have none.
- name: End the check of new hosts on which apt knows no version
  ansible.builtin.meta: end_role
  when: ansible_check_mode and _keel_pg_version_refusal.startswith('apt offers no')

- name: Require that every host can run that version
  ansible.builtin.fail:
    msg: "{{ _keel_pg_version_refusal }}"
  when: _keel_pg_version_refusal != ''
  run_once: true # noqa: run-once[task]
