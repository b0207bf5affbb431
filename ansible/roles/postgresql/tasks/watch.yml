---
- name: Keep apt from restarting Patroni
  ansible.builtin.import_tasks: restrain_apt.yml

- name: Install the programs of the checks, and the rules for automatic updates
  ansible.builtin.copy:
    src: "{{ item | basename }}"
    dest: "{{ item | dirname }}/"
    mode: "0644"
    directory_mode: "0755"
  loop:
    - /usr/local/lib/keel-postgresql/cluster_health.py
    - /usr/local/lib/keel-postgresql/pending_work.py
    - /etc/apt/apt.conf.d/15keel-postgresql
    - /etc/needrestart/conf.d/keel-postgresql.conf

- name: Create the directory for checks
  ansible.builtin.file:
    path: /etc/keel/checks.d
    state: directory
    mode: "0755"

- name: Install the checks
  ansible.builtin.template:
    src: checks/{{ item }}.j2
    dest: /etc/keel/checks.d/postgresql-{{ item }}
    mode: "0755"
  loop: [primary, commits, standbys, slots, disk, update]
