---
# Patroni reads the settings in its file only when it creates the database.
- name: Read the settings in etcd
  ansible.builtin.command:
    argv: "{{ postgresql_patronictl + ['show-config'] }}"
  register: postgresql_shown
  check_mode: false
  changed_when: false

# A host that this run leaves out may have a longer election timeout, and need longer timeouts.
- name: Update the settings in etcd
  vars:
    postgresql_patch: >-
      {{ postgresql_current | keel.cluster.postgresql_settings_patch(
           postgresql_settings | combine({} if postgresql_left_out else postgresql_timeouts),
           postgresql_parameters, postgresql_status.json.mesh.prefix) }}
  when: postgresql_shown.stdout != '' and postgresql_patch | length > 0
  block:
    - name: Show the new settings
      ansible.builtin.debug:
        var: postgresql_patch
      changed_when: ansible_check_mode

    - name: Write the settings
      ansible.builtin.command:
        argv: "{{ postgresql_patronictl + ['edit-config', '--apply', '-', '--force', '--quiet'] }}"
        stdin: "{{ postgresql_patch | to_json }}"
      register: postgresql_written
      changed_when: true
