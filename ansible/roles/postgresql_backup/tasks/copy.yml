---
- name: Restore a copy on the first host
  when: inventory_hostname == ansible_play_hosts[0] and not ansible_check_mode
  block:
    - name: Download the backup, and replay the log
      ansible.builtin.command:
        argv:
          - "{{ _keel_backup_program }}"
          - restore
          - "--"
          - "{{ _keel_backup_restore_time | string }}"
      async: "{{ _keel_backup_seconds }}"
      poll: 5
      register: _keel_backup_restored
      changed_when: _keel_backup_restored.rc | default(1) == 0
      failed_when: false

    - name: Require the copy
      ansible.builtin.assert:
        that: _keel_backup_restored.rc | default(1) == 0
        fail_msg: "{{ _keel_backup_restored.stderr | default(_keel_backup_restored.msg, true) }}"
        quiet: true
