---
- name: Restore a copy on the first host
  when: inventory_hostname == ansible_play_hosts[0] and not ansible_check_mode
  block:
    - name: Download the backup, and replay the log
      ansible.builtin.command:
        argv:
          - "{{ postgresql_backup_program }}"
          - restore
          - "--"
          - "{{ postgresql_restore_time | default('latest') | string }}"
      async: "{{ postgresql_backup_seconds }}"
      poll: 5
      register: postgresql_backup_restored
      changed_when: postgresql_backup_restored.rc | default(1) == 0
      failed_when: false

    - name: Require the copy
      ansible.builtin.assert:
        that: postgresql_backup_restored.rc | default(1) == 0
        fail_msg: "{{ postgresql_backup_restored.stderr | default(postgresql_backup_restored.msg, true) }}"
        quiet: true
