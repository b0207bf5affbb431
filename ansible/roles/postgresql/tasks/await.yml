---
# Waits until cluster_health.py confirms postgresql_question, which is `works` or `spare`.
# The program comes from the laptop, because a database of version 0.4.0 does not have it.
- name: Wait for the database
  vars:
    postgresql_goals: {works: this host is the primary or streams, spare: the database can spare this host}
    # Only a host that has just been restarted deserves a long wait.
    postgresql_minutes: >-
      {{ postgresql_wait_minutes | int if postgresql_restarted | default(false)
         else [postgresql_wait_minutes | int, 1] | min }}
  block:
    - name: Wait until {{ postgresql_goals[postgresql_question] }}
      ansible.builtin.command:
        argv: [python3, -I, "-", "{{ postgresql_question }}"]
        stdin: "{{ lookup('file', 'cluster_health.py') }}"
      register: postgresql_answer
      check_mode: false
      changed_when: false
      until: postgresql_answer.rc == 0
      retries: "{{ postgresql_minutes * 15 }}"
      delay: 3
      # With any_errors_fatal, a rescue would also run on the hosts that work.
      ignore_errors: true

    - name: Name the next step
      ansible.builtin.fail:
        msg: "{{ postgresql_answer.stdout or postgresql_answer.stderr }}. Then run the playbook again."
      when: postgresql_answer is failed
