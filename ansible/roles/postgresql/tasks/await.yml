---
# Waits until cluster_health.py confirms _keel_pg_question, which is `works` or `spare`.
# The program comes from the laptop, because a database of version 0.4.0 does not have it.
- name: Wait for the database
  vars:
    _keel_pg_goals: {works: this host is the primary or streams, spare: the database can spare this host}
    # Only a host that has just been restarted deserves a long wait.
    _keel_pg_minutes: >-
      {{ _keel_pg_wait_minutes | int if _keel_pg_restarted | default(false)
         else [_keel_pg_wait_minutes | int, 1] | min }}
  block:
    - name: Wait until {{ _keel_pg_goals[_keel_pg_question] }}
      keel.cluster.postgresql_program:
        command: [cluster_health.py, "{{ _keel_pg_question }}"]
        read_only: true
      register: _keel_pg_answer
      until: _keel_pg_answer.rc == 0
      retries: "{{ _keel_pg_minutes * 15 }}"
      delay: 3
      # With any_errors_fatal, a rescue would also run on the hosts that work.
      ignore_errors: true

    - name: Name the next step
      ansible.builtin.fail:
        msg: "{{ _keel_pg_answer.stdout or _keel_pg_answer.stderr }}. Then run the playbook again."
      when: _keel_pg_answer is failed
