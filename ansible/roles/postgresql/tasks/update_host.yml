---
# Invariants:
# - Packages are installed, and Patroni is restarted, only while the database can spare this host.
# - The host's role is read again before the restart, because a failover may have changed it.
# - No task leaves a unit stopped, so the database needs no second run after an interruption.
- name: Update the packages
  when: _keel_pg_download.packages | length > 0 and _keel_pg_installed is undefined
  block:
    - name: Require a spare host for the update
      vars: {_keel_pg_question: spare}
      ansible.builtin.import_tasks: await.yml

    - name: Keep apt from restarting Patroni
      ansible.builtin.import_tasks: restrain_apt.yml

    - name: Install the updates
      keel.cluster.packages:
        names: "{{ _keel_pg_pending.packages }}"
        upgrade: true
      environment: {NEEDRESTART_SUSPEND: "1"}
      register: _keel_pg_installed

- name: Find the reasons for a restart
  ansible.builtin.import_tasks: find_pending.yml

- name: Restart the database on this host
  ansible.builtin.include_tasks: update_restart.yml
  when: _keel_pg_pending.restart | length > 0

- name: Restart the local port
  ansible.builtin.systemd_service:
    name: postgresql-port
    state: restarted
  when: _keel_pg_pending.port_restart | length > 0
