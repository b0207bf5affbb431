---
# Gives the local port to a member that does not run the database.
- name: Describe the host
  ansible.builtin.import_tasks: host.yml

- name: Install HAProxy
  keel.cluster.packages:
    names: [haproxy]

- name: Offer the local port
  ansible.builtin.import_tasks: port.yml
  vars:
    _keel_pg_all_names: "{{ _keel_pg_hosts }}"
