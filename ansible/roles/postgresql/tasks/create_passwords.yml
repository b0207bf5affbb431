---
- name: Create the passwords
  ansible.builtin.set_fact:
    _keel_pg_passwords:
      superuser: "{{ lookup('ansible.builtin.password', '/dev/null', chars=['ascii_letters'], length=32) }}"
      replication: "{{ lookup('ansible.builtin.password', '/dev/null', chars=['ascii_letters'], length=32) }}"
      restapi: "{{ lookup('ansible.builtin.password', '/dev/null', chars=['ascii_letters'], length=32) }}"
  run_once: true # noqa: run-once[task]
  no_log: true
