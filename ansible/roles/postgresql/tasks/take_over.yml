---
# Makes this host the primary, because postgresql_primary names it.
# Invariant: the switchover starts only if this host works, and the database can spare its primary.
- name: Ask whether this host can become the primary
  keel.cluster.postgresql_program:
    command: [cluster_health.py, successor]
    read_only: true
  register: _keel_pg_successor
  failed_when: false

- name: Say why the primary stays where it is
  ansible.builtin.debug:
    msg: >-
      Warning: {{ inventory_hostname }} cannot become the primary now.
      {{ _keel_pg_successor.stdout or 'The database does not run there' }}.
  when: _keel_pg_successor.rc != 0

- name: Take over from the primary
  when: _keel_pg_successor.stdout.endswith(' can take over')
  block:
    - name: Announce the switchover
      ansible.builtin.debug:
        msg: "{{ inventory_hostname }} becomes the primary. Commits pause for a few seconds."
      changed_when: ansible_check_mode

    # patronictl 4.0.7 exits with 0 even if Patroni refuses.
    - name: Switch over
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['switchover', '--force', '--candidate', _keel_pg_successor.stdout.split()[0]] }}"
      when: not ansible_check_mode
      register: _keel_pg_switchover
      changed_when: true
      failed_when: "'Successfully switched over' not in _keel_pg_switchover.stdout"

    - name: Wait for the standbys
      vars: {_keel_pg_question: spare, _keel_pg_restarted: true}
      ansible.builtin.import_tasks: await.yml
      when: not ansible_check_mode
